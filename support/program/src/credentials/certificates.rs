//! [`Authority`]: creates or opens a certificate authority, and signs certificates with it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate};

use super::directory::Directory;
use super::node::Node;
use super::{CredentialsOptions, hexadecimal};
use crate::Explanation;

const DAY: Duration = Duration::from_hours(24);
/// The lifetime of an authority.
const AUTHORITY_DAYS: u16 = 3650;
/// The names that every node has, so that a client on the node's machine can verify it.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// An authority with its key.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The encoded name, which each of its certificates repeats.
    subject: Vec<u8>,
}

impl CredentialsOptions {
    /// Adds the certificates of `nodes` and of the clients, and their authorities.
    pub(super) fn add_certificates(
        &self,
        nodes: &[Node],
        directory: &mut Directory,
    ) -> Result<(), Explanation> {
        if !nodes.is_empty() {
            let authority = self.open_authority("ca", directory)?;
            for node in nodes {
                let names = node
                    .member_name
                    .iter()
                    .chain(&node.hosts)
                    .map(String::as_str);
                let names = names.chain(LOOPBACK).map(str::to_owned).collect();
                // quorate-etcd takes the common name as a user, so a node must not be named `root`.
                let file = format!("node-{}", node.name);
                authority.issue(&file, &file, &names, self.days, directory)?;
            }
        }
        if !self.client.is_empty() {
            let authority = self.open_authority(self.permission.authority(), directory)?;
            for name in &self.client {
                let file = format!("client-{name}");
                if matches!(&*name.to_ascii_lowercase(), "ca" | "ca-key") {
                    return Err(
                        Explanation::new(format!("{file}.pem belongs to an authority"))
                            .with_remedy("choose another name for the client"),
                    );
                }
                authority.issue(&file, name, &BTreeSet::new(), self.days, directory)?;
            }
        }
        Ok(())
    }

    /// Opens the authority with the files `NAME.pem` and `NAME-key.pem`. Creates it if it is missing,
    /// unless `--authority` names another directory.
    fn open_authority(
        &self,
        name: &str,
        directory: &mut Directory,
    ) -> Result<Authority, Explanation> {
        let source = Directory::new(self.authority.as_ref().unwrap_or(&self.directory));
        let file = format!("{name}.pem");
        let key_file = format!("{name}-key.pem");
        let missing = |file: &str| {
            Explanation::new(format!("{} is missing", source.show(file)))
                .with_remedy("name the directory with the authority and its key in --authority")
        };
        let (certificate, key) = match (source.read(&file)?, read_key(&source, &key_file)?) {
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(_), None) => return Err(missing(&key_file)),
            (None, _) if self.authority.is_some() => return Err(missing(&file)),
            (None, _) => {
                let key = add_key(directory, &key_file)?;
                (self_signed(name, &key).map_err(failed)?, key)
            }
        };
        let authority = Authority::new(&certificate, key).map_err(|problem| {
            Explanation::new(format!("{} {problem}", source.show(&file))).with_remedy(
                "use an authority of this command, or create one in an empty directory",
            )
        })?;
        directory.add(&file, certificate);
        Ok(authority)
    }
}

impl Authority {
    /// Selects the certificate of `key` in `pem`, which has several during a replacement.
    fn new(pem: &str, key: KeyPair) -> Result<Self, &'static str> {
        let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
            .flatten()
            .collect();
        let mut parsed = all.iter().flat_map(|der| parse_x509_certificate(der));
        let (_, certificate) = parsed
            .find(|(_, it)| *it.public_key().subject_public_key.data == *key.der_bytes())
            .ok_or("does not belong to the key beside it")?;
        if !certificate.is_ca() || !certificate.validity().is_valid() {
            return Err("is no authority, or is not valid now");
        }
        let name = certificate.subject().iter_common_name().next();
        let mut params = named(name.and_then(|it| it.as_str().ok()).unwrap_or_default());
        for extension in certificate.extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        // Certificates must repeat the authority's name exactly, and only its common name is copied.
        let subject = certificate.subject().as_raw().to_vec();
        let copy = params.self_signed(&key).map_err(|_| "cannot sign")?;
        if !parse_x509_certificate(copy.der()).is_ok_and(|(_, it)| it.subject().as_raw() == subject)
        {
            return Err("has a name that this command cannot sign with");
        }
        Ok(Self {
            issuer: Issuer::new(params, key),
            subject,
        })
    }

    /// Adds `NAME.pem` and `NAME-key.pem`. A certificate with `hosts` is valid for servers too.
    fn issue(
        &self,
        name: &str,
        common_name: &str,
        hosts: &BTreeSet<String>,
        days: u16,
        directory: &mut Directory,
    ) -> Result<(), Explanation> {
        let file = format!("{name}.pem");
        if let Some(existing) = directory.read(&file)? {
            if !self.has_issued(&existing, hosts) || !directory.has(&format!("{name}-key.pem")) {
                return Err(Explanation::new(format!(
                    "{} exists, and has other names or another authority, or has expired, or lacks its key",
                    directory.show(&file)
                ))
                .with_remedy(
                    "write into a new directory, and name this directory in --authority",
                ));
            }
            directory.add(&file, existing);
            return Ok(());
        }
        if let Some(host) = hosts
            .iter()
            .find(|host| ServerName::try_from(host.as_str()).is_err())
        {
            return Err(Explanation::new(format!("{host:?} is not allowed in a certificate"))
                .with_remedy("use letters, digits, hyphens and dots in the names of hosts and of the cluster"));
        }
        let mut params = valid_for(days, named(common_name));
        let names =
            CertificateParams::new(Vec::from_iter(hosts.iter().cloned())).map_err(failed)?;
        params.subject_alt_names = names.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ClientAuth];
        if !hosts.is_empty() {
            params.extended_key_usages.push(ServerAuth);
        }
        // The strict mode of OpenSSL, which is Python's default, requires this extension.
        params.use_authority_key_identifier_extension = true;
        let key = add_key(directory, &format!("{name}-key.pem"))?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        directory.add(&file, certificate.pem());
        Ok(())
    }

    /// Returns whether `pem` is a current certificate of this authority for exactly `hosts`.
    fn has_issued(&self, pem: &str, hosts: &BTreeSet<String>) -> bool {
        CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|der| {
            parse_x509_certificate(&der).is_ok_and(|(_, it)| {
                it.issuer().as_raw() == self.subject
                    && it.validity().is_valid()
                    && hosts_of(&it) == *hosts
            })
        })
    }
}

fn hosts_of(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|it| &it.value.general_names);
    let hosts = names.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|it| it.to_string())
        }
        _ => None,
    });
    hosts.collect()
}

/// Returns the certificate of a new authority.
fn self_signed(name: &str, key: &KeyPair) -> Result<String, rcgen::Error> {
    // The old and the new authority of a replacement share a file, so their names must differ.
    let suffix = key
        .der_bytes()
        .last_chunk::<6>()
        .map_or_default(|it| hexadecimal(it));
    let mut params = valid_for(AUTHORITY_DAYS, named(&format!("quorate {name} {suffix}")));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key)?.pem())
}

/// Adds a new key before its certificate. An interrupted run may have left that key, which is then
/// used.
fn add_key(directory: &mut Directory, file: &str) -> Result<KeyPair, Explanation> {
    let key = match read_key(directory, file)? {
        Some(key) => key,
        None => KeyPair::generate().map_err(failed)?,
    };
    directory.add(file, key.serialize_pem());
    Ok(key)
}

fn read_key(directory: &Directory, file: &str) -> Result<Option<KeyPair>, Explanation> {
    let key = directory.read(file)?.map(|pem| KeyPair::from_pem(&pem));
    // The error of the parser may quote the key.
    key.transpose().map_err(|_| {
        Explanation::new(format!(
            "{} is no private key in PEM without a password",
            directory.show(file)
        ))
        .with_remedy("restore that file, or choose another directory or name")
    })
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

fn valid_for(days: u16, mut params: CertificateParams) -> CertificateParams {
    let now =
        rcgen::date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    // The clocks of other machines may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * u32::from(days);
    params
}

fn failed(error: rcgen::Error) -> Explanation {
    Explanation::new(format!("cannot create a certificate: {error}"))
}
