"""The SDK's version. deploy/release.py requires it to equal the version of the CLI."""

__version__ = "0.1.0"
