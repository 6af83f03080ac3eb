"""Installs client libraries in .work, which git ignores, and returns the commands that run the scripts for them.

The versions are in the manifest files in the folders next to this file.
"""
import hashlib
import shutil
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
WORK = HERE / ".work"
INSTALL_ATTEMPTS = 3


def install(name, inputs, *steps):
    """Runs the steps, if they have not run before with the same input files. Tries again if a step fails, for example
    because of the network.
    """
    stamp = WORK / f"{name}.stamp"
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs)).hexdigest()
    if stamp.is_file() and stamp.read_text() == digest:
        return
    print(f"installing for {name} ...", flush=True)
    WORK.mkdir(exist_ok=True)
    for attempt in range(INSTALL_ATTEMPTS):
        time.sleep(5 * attempt)
        for step in steps:
            result = subprocess.run(step, cwd=WORK, capture_output=True, text=True)
            if result.returncode:
                break
        else:
            stamp.write_text(digest)
            return
    sys.exit(f"tests/clients: {' '.join(map(str, result.args))} failed:\n{result.stdout}{result.stderr}")


def python(*script, folder="python"):
    """Returns the command for a script, or for the interpreter alone. Each folder has its own packages."""
    wanted = HERE / folder / "requirements.txt"
    name = folder.replace("/", "-")
    venv = WORK / name.replace("python", "venv")
    install(name.replace("python", "redis-py"), [wanted], [sys.executable, "-m", "venv", "--clear", venv],
            [venv / "bin" / "pip", "install", "--quiet", "--disable-pip-version-check", "-r", wanted])
    return [venv / "bin" / "python", *(HERE / folder / file for file in script)]


def node(script, folder="node"):
    """Copies the scripts to the directory with the installed modules, because node searches modules next to the script.
    Each folder has its own modules.
    """
    name = folder.replace("/", "-")
    home = WORK / name
    home.mkdir(parents=True, exist_ok=True)
    manifests = [HERE / folder / "package.json", HERE / folder / "package-lock.json"]
    for file in [*manifests, *(HERE / folder).glob("*.mjs")]:
        shutil.copy(file, home)
    install(name, manifests, ["npm", "ci", "--prefix", home, "--no-audit", "--no-fund", "--ignore-scripts"])
    return ["node", home / script]


def rust(program):
    """Builds all programs. cargo builds them again only if their source has changed."""
    target = WORK / "rust-target"
    build = ["cargo", "build", "--quiet", "--locked", "-j2", "--manifest-path", HERE / "rust" / "Cargo.toml",
             "--target-dir", target]
    inputs = [HERE / "rust" / name for name in ("Cargo.toml", "Cargo.lock", "src/main.rs", "src/bin/cluster_load.rs")]
    install("the redis crate", inputs, build)
    return [target / "debug" / program]


def go(package="."):
    program, home = WORK / f"go-{package.replace('.', 'cluster-load')}", HERE / "go"
    inputs = [home / "go.mod", home / "go.sum", home / package / "main.go"]
    install(program.name, inputs, ["go", "build", "-C", home, "-o", program, f"./{package}"])
    return [program]


def java(main_class="ClusterLoad"):
    jars, classes = WORK / "java" / "jars", WORK / "java" / "classes"
    inputs = [HERE / "java" / name for name in ("pom.xml", "ClusterLoad.java", "Documents.java", "Sketches.java")]
    install("Jedis and Lettuce", inputs,
            ["mvn", "-B", "-q", "-f", inputs[0], "dependency:copy-dependencies", f"-DoutputDirectory={jars}"],
            ["javac", "-cp", f"{jars}/*", "-d", classes, *inputs[1:]])
    return ["java", "-Xmx256m", "-XX:+UseSerialGC", "-cp", f"{classes}:{jars}/*", main_class]
