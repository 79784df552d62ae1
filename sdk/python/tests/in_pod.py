"""Runs in a pod of the system test `kubernetes::flow`, which checks the output. The argument is a Python image."""

import sys
from collections import Counter

import fluvial


def count(path, words):
    return Counter(word for word in (path / "letters/two").read_text().split() if word in words)


corpus = fluvial.Client().get_dataset("corpus")
with corpus.as_file("books/one") as path, corpus.open("books/one") as file:
    assert path.read_bytes() == file.read()
    print(file.name)
print(corpus.process(count, args=[{"the", "cat"}], cluster="lab", image=sys.argv[1]).run().wait(timeout=120).result())
