"""Reading and writing files.

`filesystem` adapts fsspec to a `session`, which gives a `view` of each dataset: a local mount, or a version on the hub.
A version is read through the `agent` that is nearest, and through the hub if none can be reached.
Without a mount, writes go to the dataset's `source` and are recorded in `changes`. `latest` reads the changed paths
from the source until a version includes them. `transactions` hold writes back, `real_files` serves `as_file`, and
`accesses` notes reads and writes for the lineage.
"""
