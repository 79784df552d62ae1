"""What the lineage says about each job."""

import pytest
from support import needs_root, until

import fluvial


@needs_root
def test_a_job_shows_its_failure_its_heirs_and_its_deleted_inputs(client, dataset, tmp_path):
    models = client.create_dataset("models", tmp_path / "models", writable=True)
    (tmp_path / "models").chmod(0o777)
    with pytest.raises(fluvial.OperationFailed):
        dataset.process("cp /data/readme /out/model; false", volumes={"/out": models}).run().wait(timeout=200)
    [job] = until(lambda: models.lineage().upstream)
    assert (job.failed, job.reported, job.deleted_inputs, job.other_inputs) == (True, False, [], [])

    models.write_bytes("README.md", b"A model card")
    later = models.flush().version_number
    dataset.delete()
    [job] = until(lambda: models.lineage(later).upstream)
    assert job.inherited_by == [f"models@{later}"]
    assert job.deleted_inputs == ["numbers@1"] and "numbers@1" in job.inputs


def test_an_input_of_another_namespace_is_named_with_it():
    inputs = [{"dataset": "own", "version": 1}, {"namespace": "lab", "dataset": "shared", "version": 2}]
    job = fluvial.Job._parse({"name": "train", "time": "2026-01-01T00:00:00Z", "inputs": inputs})
    assert job.inputs == ["own@1", "lab/shared@2"]
    assert (job.failed, job.reported, job.inherited_by) == (False, False, [])
