"""Tunes a model of Hugging Face, and records which one it was.

    pip install torch transformers
    LINEATE_ADDR=localhost:7401 python huggingface_tune.py
    lineate trace model:base_sentence_transformers_all_minilm_l6_v2@v1 --down

The training set `complaints` has the text `notes__text` and the label `churned`. For the other hubs, give `base_model`
the result of `tensorflow_hub.resolve(URL)`, or a directory or checkpoint in `torch.hub.get_dir()`.
"""

import tempfile

import huggingface_hub  # type: ignore[import-not-found]
import lineate
import torch
import transformers  # type: ignore[import-not-found]

BASE = "sentence-transformers/all-MiniLM-L6-v2"
FILES = ["config.json", "model.safetensors", "tokenizer.json", "tokenizer_config.json"]

store = lineate.connect()
with store.run("tune") as run, tempfile.TemporaryDirectory() as tuned:
    directory = huggingface_hub.snapshot_download(BASE, allow_patterns=FILES)
    run.base_model(directory)

    tokenizer = transformers.AutoTokenizer.from_pretrained(directory)
    model = transformers.AutoModelForSequenceClassification.from_pretrained(directory, num_labels=2).train()
    optimizer = torch.optim.AdamW(model.parameters(), lr=5e-5)
    for batch in store.dataset("complaints").batches(rows=32):
        texts = tokenizer(batch["notes__text"].to_pylist(), padding=True, truncation=True, return_tensors="pt")
        loss = model(**texts, labels=torch.tensor(batch["churned"].to_pylist()).long()).loss
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()

    model.save_pretrained(tuned)
    tokenizer.save_pretrained(tuned)
    run.model("complaints", tuned, metrics={"loss": loss.item()})
