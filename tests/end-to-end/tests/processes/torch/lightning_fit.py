"""A Lightning script that says nothing about nodes, devices or its strategy."""

import lightning
import torch


class Line(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.line = torch.nn.Linear(2, 1)

    def training_step(self, inputs, _):
        return self.line(inputs).square().mean()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)

    def on_train_end(self):
        ranks = self.all_gather(torch.tensor(self.global_rank))
        print(f"rank {self.global_rank} sees {ranks.flatten().tolist()}\n", end="")


trainer = lightning.Trainer(max_epochs=1, logger=False, enable_checkpointing=False, enable_progress_bar=False)
trainer.fit(Line(), torch.utils.data.DataLoader(torch.ones(8, 2)))
