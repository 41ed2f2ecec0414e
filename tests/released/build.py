"""Builds the programs of this checkout, and programs of the last release from the git history."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

from common import HERE

FEATURES = ["raft", "multi-paxos", "paxos", "tcp", "tls", "file", "client", "metrics"]
# The programs of the workspace that the checks run: the package of each, and its features.
SHIPPED = {
    "quorate-kv": ("quorate-kv", FEATURES),
    "quorate": ("quorate-cli", []),
    "quorate-etcd": ("quorate-etcd", []),
    "bank": ("bank", []),
    "disk-partitions": ("disk-partitions", []),
    "replicated-sqlite": ("replicated-sqlite", []),
    "released": ("released", []),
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


def write_if_changed(path, text):
    """Cargo compiles a file again when its time has changed."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def write_manifest(directory, tables):
    write_if_changed(directory / "Cargo.toml", "".join(f"{key} = {toml(value)}\n" for key, value in tables.items()))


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


def manifest_of_user(name, main, packages):
    """The manifest of a program with the source file `main`. It depends on tokio, and on those of the `packages` that the file names."""
    dependencies = {"tokio": {"version": "1", "features": ["full"]}}
    for package in packages:
        if package["name"].startswith("quorate") and re.search(rf"\b{package['name'].replace('-', '_')}\b", main.read_text()):
            dependencies[package["name"]] = {"path": directory_of(package), "features": FEATURES if package["name"] == "quorate" else []}
    return {"package": {"name": name, "edition": "2024"}, "dependencies": dependencies, "bin": [{"name": name, "path": main}]}


def manifest_of_shipped(name, program, packages):
    """The manifest of a program of `SHIPPED` under another name, with which it can share the target directory of this checkout."""
    package_name, features = SHIPPED[program]
    package = next(each for each in packages if each["name"] == package_name)
    dependencies = {each["rename"] or each["name"]: dependency_of(each) for each in package["dependencies"] if each["kind"] is None}
    if any("lib" in target["kind"] for target in package["targets"]):
        dependencies[package_name] = {"path": directory_of(package), "features": features}
    main = next(target["src_path"] for target in package["targets"] if target["name"] == program)
    return {
        "package": {"name": name, "version": package["version"], "edition": "2024"}, "dependencies": dependencies,
        "features": {**package["features"], "default": features}, "bin": [{"name": name, "path": main}],
    }


def manifest_of_unified(packages):
    """The manifest of a library that enables all features that `packages` enable in third-party crates. The library is never compiled.
    But the other members of its workspace get these features too, and so share the crates with the build of `packages`."""
    tables = {"dependencies": {}, "build-dependencies": {}}
    for package in packages:
        # A feature of the package may enable a feature of a dependency, as `name/feature` or `name?/feature`.
        forwarded = [each.replace("?", "").split("/") for enabled in package["features"].values() for each in enabled if "/" in each]
        for listed in (each for each in package["dependencies"] if "path" not in each):
            table = tables["build-dependencies" if listed["kind"] == "build" else "dependencies"]
            entry = table.setdefault(listed["name"], {"version": listed["req"], "default-features": False, "features": []})
            entry["default-features"] |= listed["uses_default_features"]
            features = (feature for name, feature in forwarded if name == listed["name"])
            entry["features"] = sorted({*entry["features"], *listed["features"], *features})
    return {"package": {"name": "unified", "edition": "2024"}, "lib": {"path": "lib.rs"}, **tables}


class Build:
    """The checkout in the current directory, and the programs that are built from it. A failed build raises a RuntimeError."""

    def __init__(self):
        self.root = Path.cwd()
        metadata = metadata_of(self.root)
        self.packages = {package["name"]: package for package in metadata["packages"]}
        if "quorate" not in self.packages:
            raise SystemExit("run this from the project's root")
        self.target = Path(metadata["target_directory"])
        self.directory = self.target / "released"
        self.links = tempfile.TemporaryDirectory(prefix="released-")
        # The third-party crates that the build of the workspace did not provide.
        self.rebuilt = set()

    def shipped(self, program, commit=None):
        """The path of a program of `SHIPPED` in this checkout, or of any program that `build_release` has built."""
        if commit:
            return self.target / "debug" / f"{program}-{commit}"
        return Path(PREBUILT or self.target / "debug").absolute() / program

    def program(self, name):
        """The path of a program of `programs/`: a link with its name to the executable `released`."""
        link = Path(self.links.name) / name
        with contextlib.suppress(FileExistsError):
            link.symlink_to(self.shipped("released"))
        return link

    def has(self, commit):
        return subprocess.run(["git", "cat-file", "-e", commit], capture_output=True, cwd=self.root).returncode == 0

    def build_shipped(self):
        if not PREBUILT:
            features = [f"{package}/{feature}" for package, features in SHIPPED.values() for feature in features]
            self.cargo(*(f"--package={package}" for package, _ in SHIPPED.values()), "--features", ",".join(features))

    def build_release(self, commit, programs):
        """Builds programs of `SHIPPED` and of `programs/` with the source code of a commit. They share one build of its library."""
        packages, manifests = metadata_of(self.source_of(commit))["packages"], []
        for program in programs:
            name = f"{program}-{commit}"
            if program in SHIPPED:
                manifests.append(manifest_of_shipped(name, program, packages))
            else:
                manifests.append(manifest_of_user(name, HERE / "programs" / f"{program}.rs", packages))
        self.workspace(commit, manifests)

    def source_of(self, commit):
        """The directory with the files of a commit."""
        source = self.target / "releases" / commit
        if not source.exists():
            archive = subprocess.run(["git", "archive", commit], stdout=subprocess.PIPE, cwd=self.root, check=True)
            unfinished = source.with_suffix(".new")
            unfinished.mkdir(parents=True, exist_ok=True)
            subprocess.run(["tar", "-x", "-C", unfinished], input=archive.stdout, check=True)
            unfinished.rename(source)
        return source

    def workspace(self, name, manifests):
        """Builds the executables of a workspace of its own, with the versions and the profile of this checkout."""
        directory = self.directory / name
        if PREBUILT:
            manifests = [*manifests, manifest_of_unified(self.packages.values())]
        members = [manifest["package"]["name"] for manifest in manifests]
        for member, manifest in zip(members, manifests):
            write_manifest(directory / member, manifest)
        profile = tomllib.loads((self.root / "Cargo.toml").read_text())["profile"]["dev"]
        write_manifest(directory, {"workspace": {"resolver": "3", "members": members}, "profile": {"dev": profile}})
        shutil.copyfile(self.root / "Cargo.lock", directory / "Cargo.lock")
        self.cargo("--workspace", "--manifest-path", directory / "Cargo.toml")

    def cargo(self, *words):
        # Other checks run meanwhile, and their timeouts must not depend on the compiler.
        command = ["nice", "cargo", "build", "--quiet", "--bins", "--message-format=json", "--target-dir", self.target, *words]
        built, errors = subprocess.run(command, capture_output=True, text=True, cwd=self.root), []
        for said in (json.loads(line) for line in built.stdout.splitlines() if line.startswith("{")):
            if said["reason"] == "compiler-artifact" and not said["fresh"] and said["package_id"].startswith("registry+"):
                self.rebuilt.add(said["package_id"].rpartition("#")[2])
            if said["reason"] == "compiler-message" and said["message"]["level"] == "error":
                errors.append(said["message"]["rendered"])
        if built.returncode != 0:
            raise RuntimeError("".join(errors) + built.stderr)
