"""The hub's list of what needs attention."""

import pytest
from support import until

import fluvial


def test_the_sdk_lists_what_status_lists(client, dataset):
    client.create_placement("lonely", datasets=dataset.name, clusters="nowhere")
    until(lambda: any(item["name"] == "lonely" for item in client.attention(namespace=client.namespace)))
    own = [item for item in client.attention(namespace=client.namespace) if item["namespace"]]
    assert [(item["check"], item["kind"], item["state"]) for item in own] == [("placements", "Placement", "Pending")]
    assert [item for item in client.status()["attention"] if item["namespace"] == client.namespace] == own
    with pytest.raises(fluvial.ApiError, match="from 1 to 1000"):
        client.attention(limit=1001)
