"""Sends commands in pipelines, and measures what they cost the server."""

import socket
from collections.abc import Sequence

from cairn_harness import encode as encode

from harness import cpu
from harness.server import Server

PIPELINE = 32
END = b"+PONG\r\n"

Command = Sequence[str | bytes]


def batches(commands: Sequence[Command]) -> list[bytes]:
    """Each batch ends with a PING, which marks the end of its replies."""
    starts = range(0, len(commands), PIPELINE)
    return [b"".join(map(encode, [*commands[start : start + PIPELINE], ["PING"]])) for start in starts]


def exchange(link: socket.socket, batch: bytes) -> bytes:
    link.sendall(batch)
    replies = bytearray()
    while not replies.endswith(END):
        part = link.recv(1 << 20)
        assert part, "the server has closed the connection"
        replies += part
    assert not replies.startswith(b"-"), replies[:200]
    return bytes(replies)


def connect(server: Server) -> socket.socket:
    return socket.create_connection(("127.0.0.1", server.port), timeout=300)


def ask(server: Server, *command: str | bytes) -> bytes:
    with connect(server) as link:
        return exchange(link, batches([command])[0])


def cpu_s(server: Server, load: Sequence[bytes], has_background_work: bool = False) -> float:
    before = cpu.sample(server.pid)
    with connect(server) as link:
        for batch in load:
            exchange(link, batch)
    if has_background_work:
        server.wait_until_quiet()
    used = cpu.sample(server.pid) - before
    return (used.total_ns + used.children_ns) / 1e9


def used_bytes(server: Server) -> int:
    server.wait_until_quiet()
    return int(server.info("memory")["used_memory"])


def report(name: str, figures: Sequence[float], unit: str) -> None:
    cells = " | ".join(f"{figure:,.{0 if figure >= 100 else 2}f} {unit}" for figure in figures)
    print(f"| {name} | {cells} | {figures[1] / figures[0]:.2f} x |", flush=True)
