//! `kv unsafely-recover`: bootstraps a new cluster from a surviving member, after the majority is
//! lost.

use quorate::NodeId;
use quorate::internal::{
    Destination, acceptance_flags, check_initial_member, check_new_name, check_survivor_cluster,
    commands_of_others, nothing_done, path_word, shell_word,
};
use quorate::offline::{NewMember, Survivor};
use quorate_program::{Explanation, printable, printable_path};

use crate::cli::options::Recovery;
use crate::cli::restore::next_steps;
use crate::console;
use crate::state::store::Store;

/// Prints what the surviving member holds and what may be lost. Creates the new log if the operator
/// has accepted the loss.
pub(crate) async fn run(options: &Recovery) -> Result<(), Explanation> {
    // Opening the survivor reads its whole log, so the new directory gets its mark first.
    let destination = match &options.into {
        Some(into) => Some((into, Destination::begin(into, None)?)),
        None => None,
    };
    let survivor = Survivor::open(&options.data).await?;
    check_survivor_cluster(&survivor, &options.cluster)?;
    let directory = options.data.display();
    let node = survivor.node();
    if node.0 != options.id {
        let cause = format!("{directory} belongs to node {node}, not {}", options.id);
        return Err(Explanation::new(cause).with_remedy("correct --id or --data"));
    }
    console::print_lines(&survivor);
    let (Some((into, destination)), Some(name), Some(accepted)) =
        (destination, &options.new_cluster, &options.accept_loss_of)
    else {
        console::print(nothing_done(&acceptance_flags(&survivor)));
        return Ok(());
    };
    let node = options.initial_member.map_or(node, NodeId);
    let member = NewMember::new(
        name,
        node,
        options.initial_members.iter().copied().map(NodeId),
        into,
    );
    check_initial_member(&member, "--initial-member")?;
    check_new_name(&member, survivor.cluster())?;
    destination
        .recover_with(&survivor, &member, accepted, Store::default())
        .await?;
    let command = format!(
        "quorate-kv unsafely-recover --id {} --data {} --cluster {} --accept-loss-of {}",
        options.id,
        path_word(&options.data),
        shell_word(&options.cluster),
        survivor.log().store()
    );
    console::print_lines(format_args!(
        "Done: {} is the data directory of node {node} of cluster {}, and holds every entry up to {}.{}\n{}",
        printable_path(into),
        printable(&member.cluster.name),
        survivor.log().last(),
        commands_of_others(&member, &command, into, "--initial-member"),
        next_steps(&member, survivor.engine())
    ));
    Ok(())
}
