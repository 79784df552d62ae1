"""The version, which deploy/release.py requires to be that of the program."""

__version__ = "0.1.0"
