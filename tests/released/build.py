"""Builds the released programs and the project's own programs from this checkout, and programs of a release from the git history."""

import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

from common import HERE

FEATURES = ["raft", "multi-paxos", "paxos", "tcp", "tls", "file", "client", "metrics"]
# What the programs need beside the project, as of the release.
OTHERS = {
    "async-trait": ("0.1", []),
    "bytes": ("1.11", ["serde"]),
    "crc32c": ("0.6", []),
    "hmac": ("0.13", []),
    "metrics-util": ("0.20", ["debugging"]),
    "redb": ("5", []),
    "serde": ("1", ["derive"]),
    "serde_json": ("1", []),
    "sha2": ("0.11", []),
    "tempfile": ("3", []),
    "tokio": ("1.44", ["full"]),
}
# The programs that the project ships, and how to build each.
SHIPPED = {
    "quorate-kv": ["-p", "quorate-kv", "--all-features"],
    "quorate": ["-p", "quorate-cli"],
    "quorate-etcd": ["-p", "quorate-etcd"],
    "quorate-log": ["-p", "quorate-storage-file", "--features", "tool"],
}
# `cargo xtask` builds the whole workspace first, and names the directory of its programs.
PREBUILT = os.environ.get("QUORATE_PROGRAMS")


def toml(value):
    """A value as inline TOML."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {toml(each)}" for key, each in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(str(value) if isinstance(value, Path) else value)


def write_manifest(directory, tables):
    """Writes the manifest of a package that is a workspace by itself."""
    (directory / "Cargo.toml").write_text("".join(f"{key} = {toml(value)}\n" for key, value in {"workspace": {}, **tables}.items()))


def metadata_of(directory):
    printed = subprocess.run(["cargo", "metadata", "--format-version=1", "--no-deps"], stdout=subprocess.PIPE, cwd=directory)
    if printed.returncode != 0:
        raise SystemExit("run this from the project's root")
    return json.loads(printed.stdout)


def directory_of(package):
    return Path(package["manifest_path"]).parent


def dependency_of(listed):
    """A dependency of `cargo metadata`, as a manifest states it."""
    source = {"path": listed["path"]} if "path" in listed else {"version": listed["req"]}
    return {"package": listed["name"], **source, "features": listed["features"], "optional": listed["optional"],
            "default-features": listed["uses_default_features"]}


def dependencies_of(text, packages):
    """The dependencies of programs with the source code `text`, on those of the project's `packages` that they name."""
    dependencies = {package["name"]: {"path": directory_of(package)} for package in packages
                    if package["name"].startswith("quorate") and re.search(rf"\b{package['name'].replace('-', '_')}\b", text)}
    dependencies["quorate"]["features"] = FEATURES
    for name, (version, features) in OTHERS.items():
        dependencies[name] = {"version": version, "features": features, "default-features": name != "metrics-util"}
    return dependencies


class Build:
    """The checkout in the current directory, and the programs that are built from it."""

    def __init__(self):
        self.root = Path.cwd()
        metadata = metadata_of(self.root)
        self.packages = {package["name"]: package for package in metadata["packages"]}
        if "quorate" not in self.packages:
            raise SystemExit("run this from the project's root")
        self.target = Path(metadata["target_directory"])
        self.errors, self.deprecated, self.executables = {}, {}, {}

    def programs(self):
        """Builds each released program by itself: a compile error in one does not keep the others from running. Returns their names."""
        sources = sorted((HERE / "programs").glob("*.rs"))
        dependencies = dependencies_of("".join(source.read_text() for source in sources), self.packages.values())
        binaries = [{"name": source.stem, "path": source} for source in sources]
        self.package("released", "0.0.0", {"dependencies": dependencies, "bin": binaries})
        return [source.stem for source in sources]

    def shipped(self, program):
        """The path of a program of `SHIPPED`."""
        if PREBUILT:
            return os.path.abspath(f"{PREBUILT}/{program}")
        if program not in self.executables:
            self.cargo(*SHIPPED[program])
        return self.executable(program)

    def source_of(self, commit):
        """The directory with the files of a commit. None if this checkout lacks the commit."""
        source = self.target / "releases" / commit
        if not source.exists():
            archive = subprocess.run(["git", "archive", commit], capture_output=True, cwd=self.root)
            if archive.returncode != 0:
                return None
            unfinished = source.with_suffix(".new")
            unfinished.mkdir(parents=True, exist_ok=True)
            subprocess.run(["tar", "-x", "-C", unfinished], input=archive.stdout, check=True)
            unfinished.rename(source)
        return source

    def service(self, program, commit=None):
        """The path of a program of `services/`, built with the libraries of a commit or of this checkout. None if the commit is missing."""
        source = self.source_of(commit) if commit else self.root
        if source is None:
            return None
        main, name = HERE / "services" / f"{program}.rs", f"{program}-{commit or 'current'}"
        dependencies = dependencies_of(main.read_text(), metadata_of(source)["packages"])
        self.package(name, "0.0.0", {"dependencies": dependencies, "bin": [{"name": name, "path": main}]})
        return self.executable(name)

    def released(self, commit, package, program, features):
        """The path of a program as it was at a commit. None if this checkout lacks the commit."""
        source = self.source_of(commit)
        if source is None:
            return None
        # A package of its own gives the program another name. So it can share the target directory, and the third-party crates in it.
        old = next(each for each in metadata_of(source)["packages"] if each["name"] == package)
        name = f"{program}-{commit}"
        dependencies = {each["rename"] or each["name"]: dependency_of(each) for each in old["dependencies"] if each["kind"] is None}
        if any("lib" in target["kind"] for target in old["targets"]):
            dependencies[package] = {"path": directory_of(old), "features": features}
        main = next(target["src_path"] for target in old["targets"] if target["name"] == program)
        self.package(name, old["version"], {
            "dependencies": dependencies, "features": {**old["features"], "default": features}, "bin": [{"name": name, "path": main}],
        })
        return self.executable(name)

    def executable(self, name):
        if name not in self.executables:
            raise RuntimeError(f"{name} does not compile\n" + self.errors.get(name, "".join(self.errors.values())))
        return self.executables[name]

    def package(self, name, version, tables):
        """Builds a package outside of the workspace, with the versions and the profile of the workspace."""
        directory = self.target / name
        directory.mkdir(parents=True, exist_ok=True)
        if PREBUILT:
            tables["dependencies"]["unified"] = {"path": self.unified()}
        profile = tomllib.loads((self.root / "Cargo.toml").read_text())["profile"]["dev"]
        write_manifest(directory, {"package": {"name": name, "version": version, "edition": "2024"}, "profile": {"dev": profile}, **tables})
        shutil.copyfile(self.root / "Cargo.lock", directory / "Cargo.lock")
        self.cargo("--keep-going", "--manifest-path", directory / "Cargo.toml")

    def unified(self):
        """Writes a package that uses every third-party crate of the workspace with all features that the workspace enables. A package
        that depends on it shares these crates with the build of the workspace. Returns its directory."""
        tables = {"dependencies": {}, "build-dependencies": {}}
        for listed in (each for package in self.packages.values() for each in package["dependencies"] if "path" not in each):
            table = tables["build-dependencies" if listed["kind"] == "build" else "dependencies"]
            entry = table.setdefault(listed["name"], {"version": listed["req"], "default-features": False, "features": []})
            entry["default-features"] |= listed["uses_default_features"]
            entry["features"] = sorted({*entry["features"], *listed["features"]})
        directory = self.target / "unified"
        (directory / "src").mkdir(parents=True, exist_ok=True)
        write_manifest(directory, {"package": {"name": "unified", "edition": "2024"}, **tables})
        if not (directory / "src/lib.rs").exists():
            (directory / "src/lib.rs").touch()
        return directory

    def cargo(self, *words):
        command = ["cargo", "build", "--message-format=json", "--target-dir", self.target, *words]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=self.root)
        for line in process.stdout:
            said = json.loads(line) if line.startswith("{") else {}
            name = said.get("target", {}).get("name", "")
            if said.get("executable"):
                self.executables[name] = said["executable"]
            message = said.get("message") or {}
            if said.get("reason") != "compiler-message":
                continue
            if message["level"] == "error":
                self.errors.setdefault(name, message["rendered"])
            elif (message.get("code") or {}).get("code") == "deprecated" and "/released#" in said["package_id"]:
                what = message["message"].split("`")[1]
                self.deprecated[what] = self.deprecated.get(what, 0) + 1
        process.wait()
