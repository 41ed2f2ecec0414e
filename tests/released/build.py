"""Builds the released programs and the project's own programs from this checkout, and programs of a release from the git history."""

import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

from common import HERE

# The features of `quorate-kv` in every release.
FEATURES = ["raft", "multi-paxos", "paxos", "tcp", "tls", "file", "client", "metrics"]
# The features that the programs enable, in the versions that have them.
LIBRARY_FEATURES = {"quorate": [*FEATURES, "json", "protobuf"], "quorate-status-page": ["partitions"]}
# What the programs need beside the project, as of the release.
OTHERS = {
    "async-trait": ("0.1", []),
    "bytes": ("1.11", ["serde"]),
    "crc32c": ("0.6", []),
    "hmac": ("0.13", []),
    "metrics-util": ("0.20", ["debugging"]),
    "prost": ("0.14", []),
    "redb": ("5", []),
    "serde": ("1", ["derive"]),
    "serde_json": ("1", []),
    "sha2": ("0.11", []),
    "tempfile": ("3", []),
    "tokio": ("1.44", ["full"]),
}
# The programs that the project ships: the package of each, and its features.
SHIPPED = {
    "quorate-kv": ("quorate-kv", FEATURES),
    "quorate": ("quorate-cli", []),
    "quorate-etcd": ("quorate-etcd", []),
    "quorate-log": ("quorate-storage-file", ["tool"]),
}
# The source files of the programs that are written as a user would write them, by name.
SOURCES = {source.stem: source for directory in ("programs", "services") for source in sorted((HERE / directory).glob("*.rs"))}
# `cargo xtask` builds the whole workspace first, and names the directory of its programs.
PREBUILT = os.environ.get("QUORATE_PROGRAMS")

# Follows the text of a program, whose `main` is private to its module.
ENTRY = """
pub fn released_main() -> std::process::ExitCode {
    std::process::Termination::report(main())
}
"""
DISPATCH = """{modules}
fn main() -> std::process::ExitCode {{
    let link = std::env::args().next().unwrap_or_default();
    match link.rsplit('/').next().unwrap_or_default() {{
{arms}        other => panic!("no program is named {{other}}"),
    }}
}}
"""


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


def manifest_of_user(name, main, text, packages):
    """The manifest of a program with the source code `text`. It depends on those of the project's `packages` that the text names."""
    dependencies = {}
    for package in packages:
        if package["name"].startswith("quorate") and re.search(rf"\b{package['name'].replace('-', '_')}\b", text):
            features = [feature for feature in LIBRARY_FEATURES.get(package["name"], []) if feature in package["features"]]
            dependencies[package["name"]] = {"path": directory_of(package), "features": features}
    for other, (version, features) in OTHERS.items():
        dependencies[other] = {"version": version, "features": features, "default-features": other != "metrics-util"}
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
        # The number of uses of each deprecated item, and the third-party crates that the build of the workspace did not provide.
        self.deprecated, self.rebuilt = {}, set()

    def shipped(self, program, commit=None):
        """The path of a program of `SHIPPED` in this checkout, or of any program that `build_release` has built."""
        if commit:
            return self.target / "debug" / f"{program}-{commit}"
        return Path(PREBUILT or self.target / "debug").absolute() / program

    def program(self, name):
        """The path of a program that `build_programs` has built."""
        return self.directory / "bin" / name

    def has(self, commit):
        return subprocess.run(["git", "cat-file", "-e", commit], capture_output=True, cwd=self.root).returncode == 0

    def build_shipped(self):
        if not PREBUILT:
            features = [f"{package}/{feature}" for package, features in SHIPPED.values() for feature in features]
            self.cargo(*(f"--package={package}" for package, _ in SHIPPED.values()), "--features", ",".join(features))

    def build_programs(self, names):
        """Builds programs of `SOURCES` with this checkout. They are the modules of one executable, so that the generic code which they
        share is compiled and linked once. A link with a program's name starts that program."""
        names, directory = sorted(names), self.directory / "checkout" / "released"
        for name in names:
            write_if_changed(directory / f"{name}.rs", SOURCES[name].read_text() + ENTRY)
        modules = "".join(f"mod {name};\n" for name in names)
        arms = "".join(f'        "{name}" => {name}::released_main(),\n' for name in names)
        write_if_changed(directory / "main.rs", DISPATCH.format(modules=modules, arms=arms))
        # The dependencies are those of all programs, so that another selection does not compile the library again.
        text = "".join(source.read_text() for source in SOURCES.values())
        self.workspace("checkout", [manifest_of_user("released", "main.rs", text, self.packages.values())])
        for link in map(self.program, names):
            link.parent.mkdir(exist_ok=True)
            link.unlink(missing_ok=True)
            link.symlink_to(self.target / "debug" / "released")

    def build_release(self, commit, programs):
        """Builds programs of `SHIPPED` and of `SOURCES` with the source code of a commit. They share one build of its library."""
        packages, manifests = metadata_of(self.source_of(commit))["packages"], []
        for program in programs:
            name = f"{program}-{commit}"
            if program in SHIPPED:
                manifests.append(manifest_of_shipped(name, program, packages))
            else:
                manifests.append(manifest_of_user(name, SOURCES[program], SOURCES[program].read_text(), packages))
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
            if said["reason"] != "compiler-message":
                continue
            message = said["message"]
            if message["level"] == "error":
                errors.append(message["rendered"])
            elif (message["code"] or {}).get("code") == "deprecated" and said["target"]["name"] == "released":
                what = message["message"].split("`")[1]
                self.deprecated[what] = self.deprecated.get(what, 0) + 1
        if built.returncode != 0:
            raise RuntimeError("".join(errors) + built.stderr)
