//! Draws a type, an edit and values. The edited type must read the values of the original type
//! unchanged from postcard, unless the edit is reported as breaking.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// A type. A part keeps its ID through every edit, so the ID stands for its meaning.
#[derive(Clone, Debug)]
enum Type {
    Number(Scalar),
    List(Box<Type>),
    Struct(Vec<Member>),
    Enum(Vec<Member>),
}

#[derive(Clone, Debug)]
struct Member {
    id: usize,
    name: String,
    content: Type,
}

/// What a value means.
#[derive(PartialEq, Debug)]
enum Value {
    Number(i64),
    List(Vec<Value>),
    /// The fields of a struct, or the variant of an enum, by their IDs.
    Parts(BTreeMap<usize, Value>),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Change {
    Rename,
    Swap,
    Insert,
    Remove,
    Retype,
}

fn member(id: usize, content: Type) -> Member {
    let name = format!("n{id}");
    Member { id, name, content }
}

fn types() -> impl Strategy<Value = Type> {
    let number = prop::sample::select(&[Scalar::U64, Scalar::I64][..]).prop_map(Type::Number);
    number.prop_recursive(3, 16, 4, |inner| {
        let members = prop::collection::vec(inner.clone(), 1..4)
            .prop_map(|types| (0..).zip(types).map(|(id, it)| member(id, it)).collect());
        prop_oneof![
            inner.prop_map(|it| Type::List(it.into())),
            members.clone().prop_map(Type::Struct),
            members.prop_map(Type::Enum),
        ]
    })
}

impl Type {
    /// Applies `change` at the end of `path`. Returns whether the edit must be accepted.
    fn edit(&mut self, change: Change, path: &[Index], at: Index) -> bool {
        let is_enum = matches!(self, Self::Enum(_));
        match (self, path) {
            (Self::Number(scalar), _) if change == Change::Retype => {
                *scalar = [Scalar::U64, Scalar::I64][usize::from(*scalar == Scalar::U64)];
                false
            }
            (Self::Number(_), _) => true,
            (Self::List(element), _) => element.edit(change, path, at),
            (Self::Struct(members) | Self::Enum(members), [step, rest @ ..]) => {
                step.get_mut(members).content.edit(change, rest, at)
            }
            (Self::Struct(members) | Self::Enum(members), []) => {
                let position = at.index(members.len());
                match change {
                    Change::Rename => members[position].name.push('x'),
                    Change::Swap => members.swap(0, position),
                    Change::Remove if members.len() > 1 => drop(members.remove(position)),
                    Change::Remove => {}
                    Change::Retype => return members[position].content.edit(change, &[], at),
                    Change::Insert => {
                        let position = at.index(members.len() + 1);
                        members.insert(position, member(9, Self::Number(Scalar::U64)));
                        return is_enum && position == members.len() - 1;
                    }
                }
                change == Change::Rename
            }
        }
    }

    fn schema(&self) -> TypeSchema {
        let mut schema = TypeSchema::default();
        schema.root = Some((Encoding::Postcard, self.add_to(&mut schema.nodes)));
        schema
    }

    fn add_to(&self, nodes: &mut Vec<Node>) -> NodeIndex {
        let mut parts = |members: &[Member]| {
            let part = |member: &Member| Part {
                names: vec![member.name.clone()],
                node: member.content.add_to(nodes),
            };
            members.iter().map(part).collect()
        };
        let node = match self {
            Self::Number(scalar) => Node::Scalar(*scalar),
            Self::Struct(fields) => Node::Struct(parts(fields)),
            Self::Enum(variants) => Node::Enum(parts(variants)),
            Self::List(element) => Node::Sequence(element.add_to(nodes)),
        };
        nodes.push(node);
        nodes.len() - 1
    }

    /// Appends the encoding of a value that `draw` chooses.
    fn write(&self, draw: &mut impl FnMut() -> u8, out: &mut Vec<u8>) {
        let mut write_below = |limit: usize| {
            let number = usize::from(draw()) % limit;
            out.extend(postcard::to_allocvec(&number).unwrap());
            number
        };
        match self {
            Self::Number(_) => drop(write_below(256)),
            Self::List(element) => (0..write_below(3)).for_each(|_| element.write(draw, out)),
            Self::Struct(fields) => fields.iter().for_each(|it| it.content.write(draw, out)),
            Self::Enum(variants) => variants[write_below(variants.len())]
                .content
                .write(draw, out),
        }
    }

    fn read(&self, from: &mut &[u8]) -> Option<Value> {
        fn take<T: DeserializeOwned>(from: &mut &[u8]) -> Option<T> {
            let (value, rest) = postcard::take_from_bytes(from).ok()?;
            *from = rest;
            Some(value)
        }
        let part = |it: &Member, from: &mut &[u8]| Some((it.id, it.content.read(from)?));
        Some(match self {
            Self::Number(Scalar::U64) => Value::Number(take::<u64>(from)?.try_into().ok()?),
            Self::Number(_) => Value::Number(take(from)?),
            Self::List(element) => {
                let elements = (0..take::<usize>(from)?).map(|_| element.read(from));
                Value::List(elements.collect::<Option<_>>()?)
            }
            Self::Struct(fields) => Value::Parts(
                fields
                    .iter()
                    .map(|it| part(it, from))
                    .collect::<Option<_>>()?,
            ),
            Self::Enum(variants) => {
                Value::Parts([part(variants.get(take::<usize>(from)?)?, from)?].into())
            }
        })
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4000,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn edited_type_reads_same_values_or_is_refused(
        old in types(),
        change in prop::sample::select(
            &[Change::Rename, Change::Swap, Change::Insert, Change::Remove, Change::Retype][..]
        ),
        path in prop::collection::vec(any::<Index>(), 0..3),
        at: Index,
        draws in prop::collection::vec(any::<u8>(), 100),
    ) {
        let mut new = old.clone();
        let is_harmless = new.edit(change, &path, at);
        let edits = new.schema().edits_since(&old.schema());
        let has = |kind| edits.iter().any(|edit| edit.kind == kind);
        prop_assert!(!is_harmless || !has(Breaking), "{edits:?}");
        let mut draws = draws.into_iter().cycle();
        for _ in 0..if has(Breaking) { 0 } else { 10 } {
            let mut bytes = Vec::new();
            old.write(&mut || draws.next().unwrap(), &mut bytes);
            let rest = &mut &bytes[..];
            match new.read(rest) {
                None => prop_assert!(has(RemovedVariant)),
                value => prop_assert_eq!((value, rest.len()), (old.read(&mut &bytes[..]), 0)),
            }
        }
    }
}
