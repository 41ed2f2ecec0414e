//! State machines without a declared version that change an enum nested in their commands.

use std::marker::PhantomData;

use quorate::engine::Engine;
use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use quorate_tests::nodes::wait_for_agreed_version;
use quorate_tests::stop;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::on_files;
use super::unversioned::refused;

#[derive(Clone, Serialize, Deserialize)]
enum Due {
    Now,
    Within { hours: u8 },
}

/// [`Due`] with an incompatible second variant.
#[derive(Clone, Serialize, Deserialize)]
enum Changed {
    Now,
    Within { hours: u16 },
}

/// [`Due`] with a third variant.
#[derive(Clone, Serialize, Deserialize)]
enum Longer {
    Now,
    Within { hours: u8 },
    Never,
}

/// A state machine that counts jobs with a due date of type `D`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "")]
struct Jobs<D>(u64, PhantomData<fn() -> D>);

impl<D: Serialize + DeserializeOwned + Clone + Send + 'static> StateMachine for Jobs<D> {
    type Command = (String, Option<D>);
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, _: (String, Option<D>)) -> u64 {
        self.0 += 1;
        self.0
    }

    snapshot_with_serde!();
}

const fn none<D>() -> Jobs<D> {
    Jobs(0, PhantomData)
}

fn job<D>(due: D) -> (String, Option<D>) {
    ("a".to_owned(), Some(due))
}

/// The schema check covers every variant, because the other members would stop at a changed
/// variant.
pub(crate) async fn nested_enum_may_grow_but_not_change<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two] = [1, 2].map(|id| setup.start_node(id, none::<Due>()));
    let three = setup.start_node(3, none::<Changed>());
    wait_for_agreed_version([&three]).await;
    for due in [Changed::Within { hours: 300 }, Changed::Now] {
        let why = refused(&three, job(due)).await;
        assert!(
            why.contains("commands of another form than node 1 and node 2"),
            "{why}"
        );
    }
    three.shutdown().await;

    assert_eq!(one.propose(job(Due::Now)).await, Ok(1));
    let three = setup.start_node(3, none::<Longer>());
    assert!(
        refused(&three, job(Longer::Never))
            .await
            .contains("does not know this command; upgrade it first")
    );
    assert_eq!(three.propose(job(Longer::Within { hours: 1 })).await, Ok(2));
    assert_eq!(three.propose(job(Longer::Now)).await, Ok(3));
    assert_eq!(one.propose(job(Due::Within { hours: 1 })).await, Ok(4));
    stop([one, two]).await;
    three.shutdown().await;
}
