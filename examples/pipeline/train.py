"""Fits the line by gradient descent, with a Ray task for each half of the samples."""

import ray
from model import Point, load, predict, save


@ray.remote
def gradient(points: list[Point], slope: float, offset: float) -> Point:
    errors = [(predict(slope, offset, x) - y, x) for x, y in points]
    return sum(error * x for error, x in errors) / len(points), sum(error for error, _ in errors) / len(points)


points = load("train.json")
slope = offset = 0.0
for _ in range(50):
    for by_slope, by_offset in ray.get([gradient.remote(points[part::2], slope, offset) for part in range(2)]):
        slope -= by_slope / 2
        offset -= by_offset / 2
save("model.json", [slope, offset])
print(f"learned y = {slope:.2f} x + {offset:.2f}")
