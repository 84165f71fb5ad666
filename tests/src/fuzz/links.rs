//! The links of an archive. Their hashes are made right, so that the readers get what a faulty uploader could write.

use bytes::Bytes;
use holdfast_archive::catalog::Catalog;
use holdfast_archive::link::{BaseFile, ClockStep, Head, Link, LinkContents};
use holdfast_archive::names::{LinkName, Name};
use holdfast_archive::objects::{BaseState, ObjectFault, ObjectReadError, Objects, Visit};
use holdfast_archive::replay::Goal;
use holdfast_archive::restore::Restored;
use holdfast_archive::spans::Spans;
use holdfast_core::base::KeyRange;
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use prost::Message;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/archive-format-1/plain/");

/// An input.
#[derive(Message)]
struct Generation {
    #[prost(message, repeated, tag = 1)]
    links: Vec<LinkContents>,
}

#[derive(Default)]
struct Store {
    names: Vec<Name>,
    /// The first has the number 1.
    links: Vec<Bytes>,
}

impl Store {
    fn of(links: Vec<LinkContents>) -> Store {
        let mut store = Store::default();
        let mut head = Head { name: LinkName { generation: 1, number: 0 }, ..Head::default() };

        for mut link in links {
            link.previous_hash.clone_from(&head.hash);
            if let Some(base) = &mut link.base {
                base.previous_hash.clone_from(&head.hash);
                store.names.push(Name::Base { generation: 1, name: base.file.name });
            }

            let (next, bytes) = head.append(link);
            store.names.push(Name::Link(next.name));
            store.links.push(bytes);
            head = next;
        }
        store
    }
}

impl Objects for Store {
    fn list(&self) -> Result<Vec<Name>, ObjectReadError> {
        Ok(self.names.clone())
    }

    fn link(&self, name: LinkName) -> Result<Link, ObjectReadError> {
        let bytes = name.number.checked_sub(1).and_then(|at| self.links.get(at as usize));
        Link::decode(name, bytes.ok_or(ObjectFault::Missing.of(Name::Link(name)))?.clone())
    }

    fn base(&self, _: u32, _: &BaseFile, _: Visit<'_>) -> Result<BaseState, ObjectReadError> {
        Ok(BaseState { backup: Backup::default(), version: ClusterVersion::OURS })
    }
}

pub fn run(input: &[u8]) -> String {
    let Ok(Generation { links }) = Generation::decode(input) else { return "not links".to_owned() };
    let store = Store::of(links);
    let catalog = Catalog::read_all(&store).expect("the store works");
    let Some(generation) = catalog.generations.first() else { return "empty".to_owned() };

    let [read, _] =
        [Spans::read, Spans::assume].map(|read| read(&store, generation).expect("the store works"));
    let last = read.spans.first().map(|span| span.last).unwrap_or_default();
    let key_counts = [Goal::Latest, Goal::Revision(last.revision), Goal::Time(last.unix_ms)].map(|goal| {
        let restored = Restored::read(&store, generation, goal, &KeyRange::all());
        restored.map(|restored| restored.records.len()).map_err(|error| error.to_string().lines().count())
    });
    format!("{} spans, {} damaged, {key_counts:?}", read.spans.len(), read.damage.len())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let read = |number| {
        let name = LinkName { generation: 1, number };
        let file = std::fs::File::open(format!("{GOLDEN}{}", Name::Link(name))).ok()?;
        let mut bytes = Vec::new();
        std::io::copy(&mut flate2::read::ZlibDecoder::new(file), &mut bytes).expect("it is intact");

        let mut link = Link::decode(name, bytes.into()).expect("it is intact").contents;
        link.changes.iter_mut().for_each(|change| change.value.truncate(1));
        link.summary.clock_steps.push(ClockStep { from_ms: 5000, to_ms: 1, link: 1 });
        Some(link)
    };
    vec![Generation { links: (1..).map_while(read).collect() }.encode_to_vec()]
}
