"""An Accelerate script. Its argument `cpu` keeps it off the GPUs, which the tests only emulate."""

import sys

import torch
from accelerate import Accelerator

accelerator = Accelerator(cpu="cpu" in sys.argv[1:])
model = torch.nn.Linear(2, 1)
model, optimizer = accelerator.prepare(model, torch.optim.SGD(model.parameters(), 0.1))
accelerator.backward(model(torch.ones(4, 2)).square().mean())
optimizer.step()
ranks = accelerator.gather(torch.tensor([accelerator.process_index]))
print(f"rank {accelerator.process_index} sees {ranks.tolist()}\n", end="")
accelerator.end_training()
