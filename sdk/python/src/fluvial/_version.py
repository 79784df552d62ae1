"""The SDK's version, which equals that of the program."""

__version__ = "0.6.0"
# The Git commit of the release. deploy/release.py fills it in, so an installation from a checkout lacks it.
__commit__ = "unknown"
