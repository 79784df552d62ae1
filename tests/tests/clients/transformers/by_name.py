"""Loads two models by their names, as a program that knows nothing of Fluvial, and prints what it finds.

Arguments: COMMIT [DOWNLOAD]. With DOWNLOAD, a folder with the public model, it also runs both and compares the outputs.
"""

import os
import sys
from importlib.util import find_spec

from huggingface_hub import snapshot_download
from transformers import AutoConfig, AutoModel, AutoTokenizer

PUBLIC, OWN = "sentence-transformers/all-MiniLM-L6-v2", "acme/tiny"
commit, *download = sys.argv[1:]


def embed(model):
    tokens = AutoTokenizer.from_pretrained(model)("hello world", return_tensors="pt")
    return AutoModel.from_pretrained(model)(**tokens).last_hidden_state


# The test bed has PyTorch only with CI=true.
if download and (find_spec("torch") or os.environ.get("CI") == "true"):
    found, expected = embed(PUBLIC), embed(*download)
    assert found.shape == (1, 4, AutoConfig.from_pretrained(PUBLIC).hidden_size), found.shape
    assert found.allclose(expected, atol=1e-5), (found, expected)
elif download:
    print("the forward pass is skipped without PyTorch: set CI=true to install it", file=sys.stderr)

# This is how vLLM finds a model.
assert os.path.basename(snapshot_download(PUBLIC)) == commit
tokens = AutoTokenizer.from_pretrained(PUBLIC, revision=commit)("hello world")["input_ids"]
print(tokens, [AutoConfig.from_pretrained(OWN, revision=revision).hidden_size for revision in (None, "v1")])
