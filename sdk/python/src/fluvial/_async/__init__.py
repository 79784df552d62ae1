"""The client and the objects that it returns."""
