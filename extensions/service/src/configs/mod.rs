//! [`Configs`]: the options of the library's parts, and a flag for each option.

#[cfg(test)]
mod tests;
pub(crate) mod value;

use std::ops::RangeInclusive;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
#[cfg(feature = "partitions")]
use quorate::config::HostConfig;
#[cfg(feature = "multi-paxos")]
use quorate::config::MultiPaxosConfig;
#[cfg(feature = "paxos")]
use quorate::config::PaxosConfig;
#[cfg(feature = "raft")]
use quorate::config::RaftConfig;
use quorate::config::{
    ArchiverConfig, ClientListenerConfig, FileLogConfig, NodeConfig, OptionError, TcpConfig,
};
use quorate_discovery::DiscoveryConfig;
use quorate_options::OptionField;
#[cfg(feature = "partitions")]
use quorate_partitions::{PartitionsConfig, PlannerConfig};
use quorate_program::Explanation;
use quorate_program::memory_limit_bytes;
use quorate_status_page::StatusPageConfig;
#[cfg(feature = "partitions")]
use quorate_transactions::TableConfig;

use self::value::as_value;
use crate::shape::Shape;

/// The options of all parts of a member.
///
/// Each option with a text form is also a flag, named after the field and the option:
/// `--node.heartbeat 50ms` sets `node.heartbeat`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Configs {
    /// The options of the node, or of each replica of a host.
    pub node: NodeConfig,
    /// The options of the log.
    pub log: FileLogConfig,
    /// The options of the connections between members.
    pub transport: TcpConfig,
    /// The limits of the client port and of the gateway.
    pub client_port: ClientListenerConfig,
    /// The options of the status page.
    pub status_page: StatusPageConfig,
    /// The options of `--archive`.
    pub archiver: ArchiverConfig,
    /// The options of discovery. Its flags replace the options that they stand for.
    pub discovery: DiscoveryConfig,
    /// The options of Raft.
    #[cfg(feature = "raft")]
    pub raft: RaftConfig,
    /// The options of Multi-Paxos.
    #[cfg(feature = "multi-paxos")]
    pub multi_paxos: MultiPaxosConfig,
    /// The options of leaderless Paxos.
    #[cfg(feature = "paxos")]
    pub paxos: PaxosConfig,
    /// The limits that all replicas of a host with partitions share.
    #[cfg(feature = "partitions")]
    pub host: HostConfig,
    /// The options of partitions. The flags of the planner begin with `--planner.`.
    #[cfg(feature = "partitions")]
    pub partitions: PartitionsConfig,
    /// The options of a transactional table.
    #[cfg(feature = "partitions")]
    pub table: TableConfig,
}

/// The library's defaults, with the limits of the client port lowered to the process's memory.
impl Default for Configs {
    fn default() -> Self {
        Self {
            node: NodeConfig::default(),
            log: FileLogConfig::default(),
            transport: TcpConfig::default(),
            client_port: ClientListenerConfig::default().within_memory(memory_limit_bytes()),
            status_page: StatusPageConfig::default(),
            archiver: ArchiverConfig::default(),
            discovery: DiscoveryConfig::default(),
            #[cfg(feature = "raft")]
            raft: RaftConfig::default(),
            #[cfg(feature = "multi-paxos")]
            multi_paxos: MultiPaxosConfig::default(),
            #[cfg(feature = "paxos")]
            paxos: PaxosConfig::default(),
            #[cfg(feature = "partitions")]
            host: HostConfig::default(),
            #[cfg(feature = "partitions")]
            partitions: PartitionsConfig::default(),
            #[cfg(feature = "partitions")]
            table: TableConfig::default(),
        }
    }
}

/// The options that get no flag, because another flag sets them, or because they are not for
/// operators.
const WITHOUT_FLAG: [&str; 22] = [
    "node.seed",
    "node.rejoin-if-empty",
    "log.inline",
    "raft.priority",
    "table.seed",
    "status-page.password-option",
    "status-page.admin-command",
    "status-page.insecure",
    "status-page.plaintext-passwords",
    "discovery.insecure",
    "discovery.secret-optional",
    "discovery.expected",
    "discovery.voters",
    "discovery.bootstrap",
    "discovery.zone",
    "discovery.leave-on-stop",
    "discovery.replace-after",
    "discovery.follow-moves",
    "discovery.advertised",
    "discovery.existing-node",
    "discovery.learner",
    "discovery.rejoin-if-empty",
];

impl Configs {
    /// Returns a flag for each option of a single group. The help shows the values of `self` as the
    /// defaults.
    pub fn flags(&self) -> Vec<Arg> {
        self.flags_of(Shape::Group)
    }

    /// Returns a flag for each option that applies to `shape`.
    pub(crate) fn flags_of(&self, shape: Shape) -> Vec<Arg> {
        let mut configs = self.clone();
        let sections = SECTIONS.iter().filter(|(name, _)| applies(name, shape));
        sections
            .flat_map(|(name, section)| section(&mut configs).flags(name))
            .collect()
    }

    /// Sets the options whose [flags](Self::flags) are in `matches`.
    pub fn read(&mut self, matches: &ArgMatches) {
        for (name, section) in SECTIONS {
            section(self).read(name, matches);
        }
    }

    /// Checks the options against their ranges and against each other.
    pub(crate) fn check(&self) -> Result<(), Explanation> {
        let mut configs = self.clone();
        for (name, section) in SECTIONS {
            section(&mut configs).check_all().map_err(|error| {
                let flag = flag_name(name, error.option);
                Explanation::new(format!("--{flag} {}", error.problem))
            })?;
        }
        Ok(())
    }
}

type SelectSection = fn(&mut Configs) -> &mut dyn Section;

/// The fields of [`Configs`], each with the prefix of its flags.
const SECTIONS: &[(&str, SelectSection)] = &[
    ("node", |it| &mut it.node),
    ("log", |it| &mut it.log),
    ("transport", |it| &mut it.transport),
    ("client-port", |it| &mut it.client_port),
    ("status-page", |it| &mut it.status_page),
    ("archiver", |it| &mut it.archiver),
    ("discovery", |it| &mut it.discovery),
    #[cfg(feature = "partitions")]
    ("host", |it| &mut it.host),
    // The check of the partitions includes the planner, but would name another flag.
    #[cfg(feature = "partitions")]
    ("planner", |it| &mut it.partitions.planner),
    #[cfg(feature = "partitions")]
    ("partitions", |it| &mut it.partitions),
    #[cfg(feature = "partitions")]
    ("table", |it| &mut it.table),
    #[cfg(feature = "raft")]
    ("raft", |it| &mut it.raft),
    #[cfg(feature = "multi-paxos")]
    ("multi-paxos", |it| &mut it.multi_paxos),
    #[cfg(feature = "paxos")]
    ("paxos", |it| &mut it.paxos),
];

/// Returns whether the options of `section` have an effect on `shape`.
fn applies(section: &str, shape: Shape) -> bool {
    match section {
        "archiver" | "discovery" => shape == Shape::Group,
        "host" | "planner" | "partitions" => shape != Shape::Group,
        #[cfg(feature = "partitions")]
        "table" => shape == Shape::Table,
        _ => true,
    }
}

/// A struct that the macro `options!` has declared.
trait Options: Default + 'static {
    const ALL: &'static [OptionField<Self>];

    fn range(option: &str) -> Option<RangeInclusive<u128>>;

    fn check_options(&self) -> Result<(), OptionError>;
}

macro_rules! options {
    ($($type:ty),*) => {$(
        impl Options for $type {
            const ALL: &'static [OptionField<Self>] = Self::FIELDS;

            fn range(option: &str) -> Option<RangeInclusive<u128>> {
                let mut found = None;
                let _ = Self::default().choose(&mut |name, range| {
                    if name == option {
                        found = Some(range);
                    }
                    None
                });
                found
            }

            fn check_options(&self) -> Result<(), OptionError> {
                self.check()
            }
        }
    )*};
}

options!(NodeConfig, FileLogConfig, TcpConfig, ClientListenerConfig);
options!(StatusPageConfig, ArchiverConfig, DiscoveryConfig);
#[cfg(feature = "raft")]
options!(RaftConfig);
#[cfg(feature = "multi-paxos")]
options!(MultiPaxosConfig);
#[cfg(feature = "paxos")]
options!(PaxosConfig);
#[cfg(feature = "partitions")]
options!(HostConfig, PartitionsConfig, PlannerConfig, TableConfig);

/// A field of [`Configs`], whatever its type. `section` is the prefix of its flags.
trait Section {
    fn flags(&mut self, section: &str) -> Vec<Arg>;

    fn read(&mut self, section: &str, matches: &ArgMatches);

    fn check_all(&self) -> Result<(), OptionError>;
}

impl<C: Options> Section for C {
    fn flags(&mut self, section: &str) -> Vec<Arg> {
        let flag = |field: &'static OptionField<C>| {
            let name = flag_name(section, field.name);
            let value = as_value((field.value)(self))?;
            let flag = Arg::new(name.clone())
                .long(name.clone())
                .value_name(value.placeholder(field.name))
                .value_parser(move |text: &str| check_value(field, text).map(|()| text.to_owned()))
                .default_values(value.text(field.name))
                .help(plain_text(field.description))
                .help_heading(format!("Options of the library: {section}"))
                .hide_short_help(true);
            (!WITHOUT_FLAG.contains(&name.as_str())).then_some(flag)
        };
        C::ALL.iter().filter_map(flag).collect()
    }

    fn read(&mut self, section: &str, matches: &ArgMatches) {
        for field in C::ALL {
            let name = flag_name(section, field.name);
            let Ok(Some(text)) = matches.try_get_one::<String>(&name) else {
                continue;
            };
            // A default must not replace what another flag has set.
            let is_given = matches.value_source(&name) != Some(ValueSource::DefaultValue);
            if let Some(value) = as_value((field.value)(self)).filter(|_| is_given) {
                value
                    .set(field.name, text)
                    .expect("the flag's parser has accepted the text");
            }
        }
    }

    fn check_all(&self) -> Result<(), OptionError> {
        self.check_options()
    }
}

fn flag_name(section: &str, option: &str) -> String {
    format!("{section}.{}", option.replace('_', "-"))
}

/// Checks that `text` is a value of the option's type and within its range.
fn check_value<C: Options>(field: &OptionField<C>, text: &str) -> Result<(), String> {
    let mut config = C::default();
    let Some(value) = as_value((field.value)(&mut config)) else {
        return Ok(());
    };
    value.set(field.name, text)?;
    match value.number().zip(C::range(field.name)) {
        Some((number, range)) if !range.contains(&number) => Err(format!("write {}", field.values)),
        _ => Ok(()),
    }
}

/// Removes the targets of the links from Markdown.
fn plain_text(markdown: &str) -> String {
    let mut text = String::new();
    let mut rest = markdown.trim();
    while let Some((before, link)) = rest.split_once('[')
        && let Some((label, after)) = link.split_once(']')
    {
        text.extend([before, label]);
        let target = after.strip_prefix('(').and_then(|it| it.split_once(')'));
        rest = target.map_or(after, |(_, after)| after);
    }
    text + rest
}
