#!/usr/bin/env python3
"""Makes the vectors for benches/vectors.py, and keeps them in ~/.cache/cairn.

    benches/.work/venv/bin/python benches/embeddings.py      prints the path of the embeddings

The embeddings are those of all-MiniLM-L6-v2 for the definitions of WordNet, in random order. They take about ten
minutes of CPU time.
"""

import importlib
import random
from pathlib import Path
from typing import Any

numpy = importlib.import_module("numpy")

CACHE = Path.home() / ".cache" / "cairn"
WORDNET = Path("/usr/share/wordnet")
# The ONNX form of sentence-transformers/all-MiniLM-L6-v2.
MODEL = "Xenova/all-MiniLM-L6-v2"
TEXTS, GENERATED, QUERIES = 100_000, 1_000_000, 1000
BATCH = 64


def read_definitions() -> list[str]:
    lines = [line for path in sorted(WORDNET.glob("data.*")) for line in path.read_text().splitlines()]
    texts = sorted({line.partition(" | ")[2].partition(";")[0].strip() for line in lines if " | " in line})
    assert len(texts) >= TEXTS + QUERIES, "install the package wordnet-base"
    return random.Random(1).sample(texts, TEXTS + QUERIES)


def embed(texts: list[str]) -> Any:
    download = importlib.import_module("huggingface_hub").hf_hub_download
    tokenizer = importlib.import_module("tokenizers").Tokenizer.from_file(download(MODEL, "tokenizer.json"))
    tokenizer.no_padding()
    runtime = importlib.import_module("onnxruntime")
    options = runtime.SessionOptions()
    options.intra_op_num_threads = 1
    session = runtime.InferenceSession(download(MODEL, "onnx/model.onnx"), options)
    # The texts of a batch have the same length, so they need no padding.
    by_length: dict[int, list[tuple[int, list[int]]]] = {}
    for number, text in enumerate(texts):
        tokens = tokenizer.encode(text).ids
        by_length.setdefault(len(tokens), []).append((number, tokens))
    vectors = numpy.zeros((len(texts), 384), numpy.float32)
    for group in by_length.values():
        for start in range(0, len(group), BATCH):
            numbers, rows = zip(*group[start : start + BATCH], strict=True)
            ids = numpy.array(rows, numpy.int64)
            inputs = {"input_ids": ids, "attention_mask": ids * 0 + 1, "token_type_ids": ids * 0}
            vectors[list(numbers)] = session.run(None, inputs)[0].mean(axis=1)
    return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)


def embeddings_path() -> Path:
    """Returns a file with TEXTS vectors and QUERIES more. Each has 384 little-endian floats."""
    path = CACHE / "wordnet-minilm.f32"
    if not path.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        embed(read_definitions()).tofile(path.with_suffix(".part"))
        path.with_suffix(".part").rename(path)
    return path


def clusters_path() -> Path:
    """Returns a file with GENERATED vectors and QUERIES more, around 1,000 centers. Each has 96 floats.

    As in real embeddings, the vectors of a cluster differ mainly in a few directions.
    """
    path = CACHE / "clusters.f32"
    if not path.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        generator, parts = numpy.random.default_rng(1), []
        for _ in range(1000):
            center, directions = generator.normal(size=96), generator.normal(size=(16, 96)) / 5
            count = (GENERATED + QUERIES) // 1000
            parts.append(
                center + generator.normal(size=(count, 16)) @ directions + generator.normal(size=(count, 96)) / 5
            )
        vectors = generator.permutation(numpy.concatenate(parts).astype(numpy.float32))
        (vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)).tofile(path.with_suffix(".part"))
        path.with_suffix(".part").rename(path)
    return path


if __name__ == "__main__":
    print(embeddings_path())
