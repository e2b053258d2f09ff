"""Finds the few stored schemas whose texts may have certain words, without a visit to all others."""

from __future__ import annotations

import re
from collections.abc import Iterable
from zlib import crc32

# Words are known only by their place among this many, which limits the memory.
PLACES = 2**16
# A word that more schemas have had tells too little, so its list is dropped for good.
SCHEMAS_PER_WORD_MAX = 256
# Longer texts are found by every search. Listing their words would hold up the event loop.
INDEXED_TEXT_MAX = 128 * 1024

_WORD = re.compile(r"\w+", re.ASCII)

# A context, and the id of a schema in it.
SchemaKey = tuple[str, int]


class WordIndex:
    def __init__(self) -> None:
        # Tuples are small, and copies of the index can share them. None: the word is too frequent.
        self._by_word: dict[int, tuple[SchemaKey, ...] | None] = {}
        self._long: set[SchemaKey] = set()

    def copy(self) -> WordIndex:
        copy = WordIndex()
        copy._by_word, copy._long = self._by_word.copy(), self._long.copy()
        return copy

    def add(self, key: SchemaKey, text: str) -> None:
        if len(text) > INDEXED_TEXT_MAX:
            self._long.add(key)
            return
        for place in _places(text):
            if (keys := self._by_word.get(place, ())) is not None:
                self._by_word[place] = (*keys, key) if len(keys) < SCHEMAS_PER_WORD_MAX else None

    def remove(self, key: SchemaKey, text: str) -> None:
        if len(text) > INDEXED_TEXT_MAX:
            self._long.discard(key)
            return
        for place in _places(text):
            if key in (keys := self._by_word.get(place) or ()):
                position = keys.index(key)
                if others := keys[:position] + keys[position + 1 :]:
                    self._by_word[place] = others
                else:
                    del self._by_word[place]

    def find(self, words: Iterable[str]) -> set[SchemaKey] | None:
        """At least the schemas that have all these words. None if that could be any, because no word is rare."""
        lists = [keys for place in _places(" ".join(words)) if (keys := self._by_word.get(place, ())) is not None]
        return {*min(lists, key=len), *self._long} if lists else None


def _places(text: str) -> set[int]:
    return {crc32(word.encode()) % PLACES for word in set(_WORD.findall(text))}
