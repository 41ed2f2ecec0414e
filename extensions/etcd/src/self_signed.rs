//! Generates the certificates of `--auto-tls` and `--peer-auto-tls`.

use std::error::Error;
use std::fs;
use std::time::{Duration, SystemTime};

use quorate_durable::Access;
use quorate_etcd::TlsConfig;
use quorate_net::tls::{Certificate, CertificateAudit, Source};
use rcgen::{CertificateParams, DnType, KeyPair};

use crate::flags::SelfSigned;

const DAY: Duration = Duration::from_hours(24);

/// Writes the certificate and the key that `config` names, unless they exist and are valid now.
///
/// # Errors
/// A message that names the file.
pub fn ensure(config: &TlsConfig, content: &SelfSigned) -> Result<(), String> {
    if check(config).is_ok() {
        return Ok(());
    }
    let file = config.certificate.display();
    generate(config, content).map_err(|error| format!("cannot generate {file}: {error}"))?;
    tracing::info!("generated the self-signed certificate {file}");
    Ok(())
}

/// Fails unless the certificate and the key can be read, and are valid now.
fn check(config: &TlsConfig) -> Result<(), Box<dyn Error>> {
    let certificate =
        Certificate::parse(&fs::read(&config.certificate)?, &fs::read(&config.key)?, "")?;
    let mut audit = CertificateAudit::default();
    audit.add_certificate(&certificate, &Source::from(&*config.certificate));
    Ok(audit.check()?)
}

fn generate(config: &TlsConfig, content: &SelfSigned) -> Result<(), Box<dyn Error>> {
    let mut params = CertificateParams::new(content.hosts.clone())?;
    params
        .distinguished_name
        .push(DnType::CommonName, "quorate-etcd");
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed()?;
    // Valid since yesterday, because the clocks of clients may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * 365 * u32::from(content.years);
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    if let Some(directory) = config.certificate.parent() {
        quorate_durable::create_directory(directory, Access::OwnerOnly)?;
    }
    // The certificate is written last, so that a crash never leaves it with another key.
    let _ = fs::remove_file(&config.certificate);
    for (path, text) in [
        (&config.key, key.serialize_pem()),
        (&config.certificate, certificate.pem()),
    ] {
        quorate_durable::replace_file(
            path,
            &path.with_extension("tmp"),
            text.as_bytes(),
            Access::OwnerOnly,
        )?;
    }
    Ok(())
}
