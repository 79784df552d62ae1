# Generated from _async/__init__.py by tools/unasync.py (`just fix`). Do not edit.
"""The client and the objects that it returns."""
