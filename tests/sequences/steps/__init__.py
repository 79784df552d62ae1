"""The steps of a sequence. To add one, write a subclass of `Step` that has a `run`; the generator finds it."""

from . import copying, creating, deleting, files, machines, mishaps, protecting, surviving, versions
from .base import KINDS, NotApplicableError, Step

__all__ = [
    "KINDS",
    "NotApplicableError",
    "Step",
    "copying",
    "creating",
    "deleting",
    "files",
    "machines",
    "mishaps",
    "protecting",
    "surviving",
    "versions",
]
