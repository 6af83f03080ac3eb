"""Starts servers, waits for them and sends them commands. All Python tests and benchmarks use this file for that."""

import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Self

LOOPBACK = "127.0.0.1"
TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 20.0
# The benchmarks measure the time of a start, so this pause is short.
START_PAUSE_S = 0.002
LOG_TAIL_LINES = 25


class HarnessError(RuntimeError):
    """An error whose text says all that a reader needs, without a traceback."""


class ReplyError(HarnessError):
    """An error reply of a server."""


def wait_until(
    what: str,
    condition: Callable[[], object],
    timeout_s: float = TIMEOUT_S,
    pause_s: float = 0.02,
    ignored: tuple[type[Exception], ...] = (),
) -> None:
    """Polls until the condition holds. The exceptions in `ignored` count as false."""
    deadline = time.monotonic() + timeout_s
    while True:
        problem = ""
        try:
            if condition():
                return
        except ignored as error:
            problem = f": {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"not true after {timeout_s:.0f} s: {what}{problem}")
        time.sleep(pause_s)


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind((LOOPBACK, 0))
        return int(listener.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((LOOPBACK, port)) == 0


def encode(command: Iterable[object]) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def info_fields(text: str) -> dict[str, str]:
    """Returns the fields of a reply to INFO."""
    return dict(line.partition(":")[::2] for line in text.splitlines() if ":" in line)


class Client:
    """One connection. If `decodes` is true, the values of replies have text instead of bytes."""

    def __init__(
        self,
        port: int,
        protocol: int = 2,
        *,
        host: str = LOOPBACK,
        timeout_s: float = TIMEOUT_S,
        connect_timeout_s: float | None = None,
        tls: ssl.SSLContext | None = None,
        decodes: bool = False,
    ) -> None:
        link = socket.create_connection((host, port), timeout=connect_timeout_s or timeout_s)
        link.settimeout(timeout_s)
        self.socket = tls.wrap_socket(link, server_hostname=host) if tls else link
        self.input, self.decodes = self.socket.makefile("rb"), decodes
        if protocol == 3:
            self.raw("HELLO", 3)

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def send(self, commands: Iterable[Iterable[object]]) -> None:
        self.socket.sendall(b"".join(map(encode, commands)))

    def _read_start(self) -> tuple[bytes, bytes, int]:
        """Returns the first line of a reply, the bytes of its string, and the number of replies that belong to it."""
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind = line[:1]
        count = int(line[1:]) if kind in b"$=*~%" else -1
        if kind in b"$=" and count >= 0:
            return line, self.input.read(count + 2), 0
        return line, b"", 2 * count if kind == b"%" else count

    def read(self) -> bytes:
        """Returns the bytes of the next reply."""
        line, string, count = self._read_start()
        return line + string + b"".join(self.read() for _ in range(count))

    def read_value(self) -> Any:
        """Returns the next reply as a string, number, list, dictionary or None. Raises an error reply."""
        line, string, count = self._read_start()
        kind, text = line[:1], (string or line[1:])[:-2]
        if kind == b"-":
            raise ReplyError(text.decode(errors="replace"))
        if kind == b"_" or line in (b"$-1\r\n", b"*-1\r\n"):
            return None
        if kind in b"*~%":
            items = [self.read_value() for _ in range(count)]
            return dict(zip(items[::2], items[1::2], strict=True)) if kind == b"%" else items
        return int(text) if kind == b":" else text.decode() if self.decodes else text

    def raw(self, *words: object) -> bytes:
        """Returns the bytes of the reply."""
        self.send([words])
        return self.read()

    def run_all(self, commands: Sequence[Iterable[object]]) -> list[Any]:
        self.send(commands)
        return [self.read_value() for _ in commands]

    def run(self, *words: object) -> Any:
        return self.run_all([words])[0]

    def __call__(self, *words: object) -> bytes | None:
        """Returns the content of a reply that is no array, or None for null. Raises an error reply."""
        reply = self.raw(*words)
        if reply.startswith(b"-"):
            raise ReplyError(words[:3], reply)
        if reply.startswith(b"$"):
            return None if reply == b"$-1\r\n" else reply[reply.index(b"\n") + 1 : -2]
        return reply[1:-2]

    def info(self, field: str, *sections: str) -> str | None:
        return info_fields((self("INFO", *sections) or b"").decode()).get(field)


class ServerProcess:
    """A process that serves a port. Its output is appended to `log_path`. Popen gets the `options`."""

    def __init__(
        self, command: Iterable[object], port: int, log_path: Path, host: str = LOOPBACK, **options: Any
    ) -> None:
        self.host, self.port, self.log_path = host, port, log_path
        with log_path.open("ab") as log:
            words = [str(word) for word in command]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)

    def connect(self) -> Client:
        return Client(self.port, host=self.host)

    @cached_property
    def client(self) -> Client:
        """A connection that is opened at its first use."""
        return self.connect()

    def disconnect(self) -> None:
        if client := vars(self).pop("client", None):
            client.close()

    def is_ready(self) -> bool:
        """Returns true if the server answers, and has loaded its data."""
        try:
            return not self.client.raw("DBSIZE").startswith(b"-LOADING")
        except OSError:
            self.disconnect()
            return False

    def wait_for_start(self, timeout_s: float = TIMEOUT_S, is_ready: Callable[[], bool] | None = None) -> None:
        """Waits until the server is ready. Otherwise kills it, and raises an error with the end of its log."""

        def has_started() -> bool:
            self.check_alive()
            return (is_ready or self.is_ready)()

        try:
            wait_until(f"the server on port {self.port} is ready", has_started, timeout_s, START_PAUSE_S)
        except TimeoutError as error:
            self.process.kill()
            raise HarnessError(f"{error}; {self.log_tail()}") from None

    def check_alive(self) -> None:
        if (status := self.process.poll()) is not None:
            raise HarnessError(f"the server on port {self.port} has ended with status {status}; {self.log_tail()}")

    def log(self) -> str:
        return self.log_path.read_text(errors="replace")

    def log_tail(self) -> str:
        return "\n    ".join(["the end of its log:", *self.log().splitlines()[-LOG_TAIL_LINES:]])

    def stop(self) -> bool:
        """Ends the process with SIGTERM, if it runs. Returns false if this has needed SIGKILL."""
        self.disconnect()
        self.process.terminate()
        try:
            self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.kill()
            return False
        return True

    def kill(self) -> None:
        self.disconnect()
        self.process.kill()
        self.process.wait()


class Server(ServerProcess):
    """A server in a temporary directory, for a `with` block. `prepare` can put files there before the start."""

    def __init__(
        self,
        binary: str | Path,
        *options: object,
        prepare: Callable[[Path], object] | None = None,
        is_node: bool = False,
        port: int | None = None,
        has_tls: bool = False,
    ) -> None:
        self.temporary, self.has_tls = tempfile.TemporaryDirectory(prefix="cairn-server-"), has_tls
        self.folder, port = Path(self.temporary.name), port or free_port()
        if prepare:
            prepare(self.folder)
        if is_node:
            options = (*options, "--cluster-enabled", "yes", "--cluster-port", free_port())
        command = [binary, "--port", port, "--bind", LOOPBACK, "--dir", self.folder, *options]
        super().__init__(command, port, self.folder / "log")

    def is_ready(self) -> bool:
        return is_listening(self.port) if self.has_tls else super().is_ready()

    def __enter__(self) -> Self:
        self.wait_for_start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.temporary.cleanup()
