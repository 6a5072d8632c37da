"""A version whose fill has failed is out of use."""

from program import Lineate

DEFINITIONS = """
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: orders, entity: customer, event_time: at, features: [{name: amount, type: int64}]}]
"""


def test_the_export_has_the_version_that_answers(place: Lineate) -> None:
    place.json("init")
    place.json("apply", "-", stdin=DEFINITIONS)
    place.json("ingest", "orders", place.write("orders.csv", f"id,at,amount\n1,2024-06-01T10:17:00Z,{1 << 40}\n"))
    exported = place.run("show", "--format", "yaml").stdout
    narrow = DEFINITIONS.replace("amount, type: int64", "amount, type: int32")
    assert "cannot be filled" in place.refused("apply", "-", "--yes", stdin=narrow)
    assert place.run("show", "--format", "yaml").stdout == exported
