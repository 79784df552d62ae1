"""Sequences of `fluvial sync` with folders and URIs, which check that a command means the same whatever ran before it.

`model` says what a command may do, `machine` runs it and reads the stores, `session` compares the two, `steps` has the
steps, and `generate` draws them.

Each sequence begins with an empty home directory. Two MinIO servers have different keys and a bucket of the same name.
Pairs are repeated, reversed, chained and nested, with at most one follower at a time. A refusal must have a cause that
the model knows, and its advice must lead to success. A dry run must change nothing, and predict the real run. The file
`commands.log` of a failed run has every command with its output.
"""
