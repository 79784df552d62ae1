"""Sequences of `fluvial sync` with folders and URIs, which check that a command means the same whatever ran before it.

`model` says what a command may do, `machine` runs it and reads the stores, `session` compares the two, `steps` has the
steps, and `generate` draws them.
"""
