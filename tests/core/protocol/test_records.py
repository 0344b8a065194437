"""Names of records in stores."""

from typing import get_args

from weaveipam.core.protocol import records

RELEASED = {
    *("Identity", "Born", "BirthVote", "Acquaintance", "Owned", "Leased", "Resting", "Outgoing", "Frozen"),
    *(
        "Lent",
        "Noted",
        "Chartered",
        "Admitted",
        "OnRoster",
        "Promised",
        "Voted",
        "Leaving",
        "Left",
        "Departing",
        "ConfirmedBoot",
    ),
}


def test_a_class_may_be_renamed_and_its_records_may_not() -> None:
    """Records keep the names that released stores contain."""
    singles = {record.kind for record in get_args(records.Record) if issubclass(record, records.Single)}

    assert singles <= RELEASED
