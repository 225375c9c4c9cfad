"""Fails unless the model predicts the samples that it has not seen."""

from model import load, predict

slope, offset = load("model.json")
error = max(abs(predict(slope, offset, x) - y) for x, y in load("test.json"))
print(f"largest error {error:.3f}")
raise SystemExit(error > 0.01)
