"""The parts that all pages of the console share."""

from __future__ import annotations

from http import HTTPStatus

import pytest

from millstream.broker.extensions.console.rendering.layout import error_page, table


@pytest.mark.parametrize(
    ("reason", "sentence"),
    [
        ("there is no topic a", "There is no topic a."),
        (
            "retention.mss is unknown; did you mean retention.ms?",
            "retention.mss is unknown; did you mean retention.ms?",
        ),
        ("The schema is invalid.", "The schema is invalid."),
    ],
)
def test_error_page_has_one_mark_at_the_end_of_the_sentence(reason: str, sentence: str) -> None:
    assert f">{sentence}</p>" in error_page(reason, ["topics"], HTTPStatus.BAD_REQUEST)


def test_cells_of_a_table_have_the_names_of_their_columns_for_narrow_pages() -> None:
    found = table(("Group", "#Lag"), [("billing", "7")])

    assert '<td>billing</td><td class="number" data-name="Lag">7</td>' in found
