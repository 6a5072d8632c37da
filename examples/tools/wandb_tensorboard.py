"""Trains with Weights & Biases and TensorBoard. The two runs name each other, and the model keeps its curves.

    pip install torch wandb tensorboard
    LINEATE_ADDR=localhost:7401 WANDB_MODE=offline python wandb_tensorboard.py
    lineate model pull churn --output pulled && tensorboard --logdir pulled/logs

The training set `seen` has numbers as features, and the label `churned`.
"""

import tempfile

import lineate
import torch
import wandb  # type: ignore[import-not-found]
from torch.utils.tensorboard import SummaryWriter

store = lineate.connect()
with store.run("train") as run, wandb.init(project="churn") as tracked, tempfile.TemporaryDirectory() as files:
    tracked.config.update({"lineate_run": run.node, "lineate_run_id": run.id})
    run.parameters(wandb_project=tracked.project, wandb_id=tracked.id)

    seen = store.dataset("seen")
    rows = seen.to_arrow()
    features = torch.tensor([rows[name].to_pylist() for name in seen.features]).T.float()
    labels = torch.tensor(rows["churned"].to_pylist()).float()
    model = torch.nn.Linear(len(seen.features), 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    # The event file is complete when its writer is closed, so the model is registered after this block.
    with SummaryWriter(f"{files}/logs") as board:
        for step in range(20):
            loss = torch.nn.functional.binary_cross_entropy_with_logits(model(features)[:, 0], labels)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            board.add_scalar("loss", loss.item(), step)
            tracked.log({"loss": loss.item()}, step=step)

    torch.save(model.state_dict(), f"{files}/weights.pt")
    tracked.summary["lineate_model"] = run.model("churn", files, metrics={"loss": loss.item()}).node
