//! [`NewMemberOptions`]: the options and the output that `restore --into` and `recover` share.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::host::GroupId;
use quorate::internal::{
    check_initial_member, check_new_name, member_list, path_word, program_name, shell_word,
};
use quorate::offline::NewMember;
use quorate_program::Explanation;
use serde_json::{Value, json};

use crate::options::{Options, ServiceKind, node_id};
use crate::text::{printable, printable_path};

/// The new cluster, and the member of it whose directory is created.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct NewMemberOptions {
    /// The data directory to create for a node of the new cluster, on this machine. It must be
    /// empty or missing. Needs --new-cluster
    #[arg(
        long,
        value_name = "DIR",
        requires = "new_cluster",
        group = "destination"
    )]
    pub(crate) into: Option<PathBuf>,
    /// Instead of a new cluster: the data directory of a stopped host, in which the log of --group
    /// is set aside and replaced. The host's other groups stay unchanged
    #[arg(
        long,
        value_name = "DIR",
        requires = "initial_members",
        group = "destination"
    )]
    pub(crate) replace_in_host: Option<PathBuf>,
    /// The name of the new cluster, which must differ from the old name
    #[arg(long, value_name = "NAME", requires = "into")]
    new_cluster: Option<String>,
    /// The ID of the new node. By default 1 in a restore, and the survivor's ID in a recovery
    #[arg(long, value_parser = node_id, requires = "into")]
    id: Option<NodeId>,
    /// All initial members of the new cluster, such as 1,2,3. Run the command for each of them,
    /// from the same source. By default the cluster starts with a single member, and the others are
    /// added later
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = node_id, requires = "destination")]
    pub(crate) initial_members: Vec<NodeId>,
}

impl NewMemberOptions {
    /// Returns the member whose log is to be created in `directory`, from the data of the cluster
    /// `old_name`.
    pub(crate) fn member(
        &self,
        old_name: &str,
        directory: &Path,
        default_id: NodeId,
    ) -> Result<NewMember, Explanation> {
        let name = self.new_cluster.as_deref().unwrap_or_default().trim();
        let member = NewMember::new(
            name,
            self.id.unwrap_or(default_id),
            self.initial_members.iter().copied(),
            directory,
        );
        check_initial_member(&member, "--id")?;
        check_new_name(&member, old_name)?;
        Ok(member)
    }
}

/// Refuses `--group`, because a new cluster consists of single nodes.
pub(crate) fn check_no_group(options: &Options) -> Result<(), Explanation> {
    match options.group {
        None | Some(0) => Ok(()),
        Some(_) => Err(Explanation::new(
            "this command bootstraps a new cluster, not a group of a host",
        )
        .with_remedy("leave out --group, or use --replace-in-host")),
    }
}

/// Returns the group that `--replace-in-host` replaces.
pub(crate) fn replaced_group(options: &Options) -> Result<GroupId, Explanation> {
    options.group.map(GroupId).ok_or_else(|| {
        Explanation::new("--replace-in-host replaces one group of a host")
            .with_remedy("name the group with --group")
    })
}

/// Returns the text that reports a new member with the entries up to `last`, and says how to go on.
/// `state` is its state directory, and `others` has the commands of the other initial members.
pub(crate) fn done_text(
    member: &NewMember,
    engine: EngineKind,
    last: u64,
    state: Option<&Path>,
    others: &str,
    options: &Options,
) -> String {
    let name = printable(&member.cluster.name);
    let directory = printable_path(&member.directory);
    let (start, join) = match options.service {
        Some(service) => serve_commands(member, engine, service, &options.serve_flags),
        None => settings_to_give(member, engine, state),
    };
    format!(
        "Done: {directory} holds the log of node {} of cluster {name}, with every entry up to {last}.{others}\n{}\n\
         `{} status` must then show a log up to an entry of at least 16 digits. If it shows less, the service has opened another directory.\n",
        member.node,
        member.next_steps(engine, &start, &join),
        program_name()
    )
}

/// Returns how to start `member`, and how to start a further member, for an unknown service.
fn settings_to_give(
    member: &NewMember,
    engine: EngineKind,
    state: Option<&Path>,
) -> (String, String) {
    let name = printable(&member.cluster.name);
    let state =
        state.map_or_default(|state| format!(", the state directory {}", printable_path(state)));
    let start = format!(
        "give the service the cluster name {name}, the node ID {}, the initial members {}, the engine {}{state} and the log directory \
         {}.",
        member.node,
        member_list(&member.cluster.members),
        engine.name,
        printable_path(&member.directory)
    );
    let join = format!(
        "give the service the cluster name {name}, the engine {} and the new address of node {}, and let it join.",
        engine.name, member.node
    );
    (start, join)
}

/// Returns the commands of this program that start `member`, and a further member. Only the
/// operator knows the new addresses.
fn serve_commands(
    member: &NewMember,
    engine: EngineKind,
    service: ServiceKind,
    required_flags: &str,
) -> (String, String) {
    let program = program_name();
    let data = path_word(service.data_directory(&member.directory));
    let name = shell_word(&member.cluster.name);
    let members = member.cluster.members.iter();
    let peers: Vec<_> = members.map(|id| format!("{id}=HOST:PORT")).collect();
    let cluster = format!(
        "--cluster {name} --peer {}{required_flags}",
        peers.join(",")
    );
    let start = format!(
        "{program} serve --id {} --data {data} {cluster} --no-bootstrap",
        member.node
    );
    let join = format!(
        "{program} serve --id ID --data EMPTY-DIRECTORY {cluster} --peer-listen HOST:PORT --engine {}",
        engine.name
    );
    (start, join)
}

/// Returns the JSON object that reports a new member.
pub(crate) fn done_json(member: &NewMember, engine: EngineKind, state: Option<&Path>) -> Value {
    json!({
        "cluster": member.cluster.name,
        "node": member.node.to_string(),
        "initial_members": member.cluster.members.iter().map(NodeId::to_string).collect::<Vec<_>>(),
        "engine": engine.name.0,
        "log_directory": member.directory.display().to_string(),
        "state_directory": state.map(|state| state.display().to_string()),
    })
}
