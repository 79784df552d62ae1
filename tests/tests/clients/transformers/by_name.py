"""Loads two models by their names, as a program that knows nothing of Fluvial, and prints what it finds: COMMIT."""

import os
import sys

from huggingface_hub import hf_hub_download, snapshot_download
from safetensors.numpy import load_file
from transformers import AutoConfig, AutoTokenizer

PUBLIC, OWN = "sentence-transformers/all-MiniLM-L6-v2", "acme/tiny"
(commit,) = sys.argv[1:]

config = AutoConfig.from_pretrained(PUBLIC, revision=commit)
tokens = AutoTokenizer.from_pretrained(PUBLIC)("hello world")["input_ids"]
# `AutoModel` finds the weights in the same way, but needs PyTorch.
weights = load_file(hf_hub_download(PUBLIC, "model.safetensors"))
assert weights["embeddings.word_embeddings.weight"].shape == (config.vocab_size, config.hidden_size)
# This is how vLLM finds a model.
assert os.path.basename(snapshot_download(PUBLIC)) == commit
print(tokens, [AutoConfig.from_pretrained(OWN, revision=revision).hidden_size for revision in (None, "v1")])
