//! The steps that check what a release would publish: the archives and their documentation.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use cargo_metadata::Package;
use xshell::{Shell, cmd};

use crate::project::Project;
use crate::{lint, outside};

/// The maximum size of an archive. A larger archive probably contains test data.
const ARCHIVE_BYTES_MAX: u64 = 1 << 20;

/// The subdirectory of the target directory for the step that uses unstable features of rustdoc.
/// Its environment would invalidate the builds of the other steps.
const UNSTABLE_TARGET: &str = "unstable";

/// Builds every crate from its archive, and runs the manual's first service on those crates.
///
/// `cargo package` would build the dependencies again for each crate's set of features. One build
/// suffices, because `features-all-targets` checks each package alone.
pub(crate) fn build(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let directory = sh.create_temp_dir()?;
    let patches = unpack(project, directory.path())?;
    sh.change_dir(directory.path());
    cmd!(sh, "cargo build -q --workspace --all-features").run()?;
    let requirement = format!("\"={}\"", project.library()?.version);
    outside::run_counter(project, directory.path(), &requirement, &patches)
}

/// Builds the documentation of each archive as docs.rs does: alone, with the features of its
/// metadata, and with `--cfg docsrs`.
pub(crate) fn document(project: &Project) -> Result<()> {
    let sh = lint::shell_in(project, UNSTABLE_TARGET)?;
    let directory = sh.create_temp_dir()?;
    unpack(project, directory.path())?;
    sh.change_dir(directory.path());
    sh.set_var("DOCS_RS", "1");
    // docs.rs has a nightly compiler. This variable enables its features in a stable compiler.
    sh.set_var("RUSTC_BOOTSTRAP", "1");
    let mut failed = Vec::new();
    for package in published(project) {
        let name = package.name.as_str();
        let features = docs_rs_features(package);
        let rustdoc = cmd!(
            sh,
            "cargo rustdoc -q --lib -p {name} {features...} -- --cfg docsrs -D warnings"
        );
        if rustdoc.run().is_err() {
            failed.push(name);
        }
    }
    ensure!(
        failed.is_empty(),
        "rustdoc fails for these packages: {failed:?}"
    );
    Ok(())
}

fn published(project: &Project) -> impl Iterator<Item = &Package> {
    let packages = project.packages().iter();
    packages.filter(|package| package.publish.is_none())
}

/// Returns the arguments of Cargo that select the features in `[package.metadata.docs.rs]`.
fn docs_rs_features(package: &Package) -> Vec<String> {
    let metadata = &package.metadata["docs"]["rs"];
    if metadata["all-features"].as_bool() == Some(true) {
        return vec!["--all-features".to_owned()];
    }
    let features = metadata["features"].as_array().into_iter().flatten();
    features
        .filter_map(|feature| Some(format!("--features={}", feature.as_str()?)))
        .collect()
}

/// Unpacks the archives that `cargo publish` would upload into a new workspace in `directory`.
/// Returns the `[patch]` table with which a manifest uses these crates instead of crates.io.
fn unpack(project: &Project, directory: &Path) -> Result<String> {
    let sh = project.shell()?;
    let selection = published(project).map(|package| format!("--package={}", package.name));
    cmd!(
        sh,
        "cargo package -q {selection...} --no-verify --allow-dirty --target-dir {directory}"
    )
    .run()?;

    let mut members = Vec::new();
    let mut patches = "[patch.crates-io]\n".to_owned();
    for package in published(project) {
        let member = format!("{}-{}", package.name, package.version);
        let archive = directory.join(format!("package/{member}.crate"));
        extract(&sh, &archive, directory)?;
        let path = directory.join(&member);
        writeln!(
            patches,
            "{} = {{ path = '{}' }}",
            package.name,
            path.display()
        )?;
        members.push(member);
    }
    let manifest = format!("[workspace]\nresolver = \"3\"\nmembers = {members:?}\n\n{patches}");
    sh.write_file(directory.join("Cargo.toml"), manifest)?;
    sh.copy_file("Cargo.lock", directory)?;
    Ok(patches)
}

fn extract(sh: &Shell, archive: &Path, directory: &Path) -> Result<()> {
    let bytes = fs::metadata(archive)?.len();
    ensure!(
        bytes <= ARCHIVE_BYTES_MAX,
        "{} has {bytes} bytes, and may have {ARCHIVE_BYTES_MAX}; narrow `include` in its manifest",
        archive.display()
    );
    // The files of an archive have a fixed time. Without `-m`, Cargo would reuse an earlier build.
    Ok(cmd!(sh, "tar -xzmf {archive} -C {directory}")
        .quiet()
        .run()?)
}
