"""A stand-in for a model of embeddings: texts are near if they share words."""

import re
import sys
import zlib

DIMENSION = 64
URL = f"redis://127.0.0.1:{sys.argv[1]}"
IS_CLUSTER = sys.argv[2] == "cluster"
NOTES = [
    ("the cat sleeps on the sofa", "pets", 2021),
    ("a dog barks at the cat", "pets", 2024),
    ("bread needs flour and water", "food", 2023),
    ("the cat steals some bread", "food", 2025),
]


def embed(text, **_):
    vector = [0.0] * DIMENSION
    for word in re.findall(r"\w+", text.lower()):
        vector[zlib.crc32(word.encode()) % DIMENSION] += 1
    return vector
