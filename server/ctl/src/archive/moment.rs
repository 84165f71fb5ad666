//! The flags that select a moment of the past, and its keys in an archive.

use chrono::Utc;
use holdfast_api::accounts;
use holdfast_api::clock::time_text;
use holdfast_api::proto::holdfast::v1::Accounts;
use holdfast_archive::catalog::{Catalog, Generation};
use holdfast_archive::link::ArchivedMoment;
use holdfast_archive::replay::{Goal, LinkReplayError};
use holdfast_archive::restore::{ArchiveRestoreError, Restored};
use holdfast_core::base::KeyRange;
use prost::Message as _;

use super::Archive;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::Flag;
use crate::exit::Exit;
use crate::output::print_error_line;
use crate::time::parse_time;

pub const AT: Flag<String> = Flag::text("at", "", "time to return to, in RFC 3339 or relative as in -10m");
pub const REVISION: Flag<i64> = Flag::int("rev", "0", "revision to return to");
pub const GENERATION: Flag<u64> =
    Flag::uint("generation", "0", "generation to read, if the archive has several");

#[derive(Clone, Copy)]
pub struct Choice {
    pub goal: Goal,
    generation: Option<u64>,
    /// A moment may be restored although a later check has found a mismatch.
    pub accepts_disputed: bool,
}

impl Choice {
    pub fn of(parsed: &ParsedArgs) -> Result<Choice, Exit> {
        let goal = match (parsed.is_on_command_line(AT), parsed.is_on_command_line(REVISION)) {
            (true, true) => return Err(Exit::arguments("--at and --rev cannot be used together")),
            (true, false) => Goal::Time(parse_time(&parsed.get(AT), Utc::now()).map_err(Exit::arguments)?),
            (false, true) if parsed.get(REVISION) < 1 => {
                return Err(Exit::arguments("--rev must be at least 1"));
            }
            (false, true) => Goal::Revision(parsed.get(REVISION)),
            (false, false) => Goal::Latest,
        };
        let generation = parsed.is_on_command_line(GENERATION).then(|| parsed.get(GENERATION));
        Ok(Choice { goal, generation, accepts_disputed: false })
    }

    /// Reads the state of the chosen moment, with the keys in `range`.
    pub fn read(self, archive: &Archive, range: &KeyRange) -> Result<(Generation, Restored), Exit> {
        let catalog = read_catalog(archive)?;
        let generation = self.generation(&catalog)?;
        let mut restored =
            Restored::read(archive, generation, self.goal, range).map_err(|error| match &error {
                ArchiveRestoreError::Replay(LinkReplayError::Unreachable(why)) if !why.damage.is_empty() => {
                    Exit::error(format!("{error}{}", archive.advise_bases().unwrap_or_default()))
                }
                _ => Exit::error(error),
            })?;

        let checked =
            generation.disputed_after().filter(|checked| restored.moment.revision > checked.revision);
        if let Some(checked) = checked.filter(|_| !self.accepts_disputed) {
            return Err(Exit::error(format!(
                "a check has found that the deltas after {checked} do not lead to the next base; only \
                 `snapshot restore --skip-hash-check` restores a later moment"
            )));
        }
        for damage in &restored.damage {
            print_error_line(&format!("Warning: {damage}, but these keys can be restored without it."));
        }
        for error in &restored.unread_bases {
            print_error_line(&format!("Warning: {error}. An earlier base and its deltas are used instead."));
        }
        warn_of_clock(generation, self.goal, &restored);

        if let Some(bytes) = &restored.accounts {
            let auth = Accounts::decode(&bytes[..]).ok().and_then(accounts::read);
            let auth = auth.ok_or_else(|| Exit::error("the users and roles in the archive are invalid"))?;
            restored.backup.auth = (auth.revision > 0).then_some(auth);
        }
        Ok((generation.clone(), restored))
    }

    fn generation(self, catalog: &Catalog) -> Result<&Generation, Exit> {
        let chosen = match self.generation {
            Some(number) => u32::try_from(number).ok().and_then(|number| catalog.generation(number)),
            None => catalog.generation_of(self.goal),
        };
        let line = |generation: &Generation| match generation.extent() {
            Some((first, last)) => format!("\n  --generation {}: from {first} to {last}", generation.number),
            None => format!("\n  --generation {}: damaged", generation.number),
        };
        chosen.ok_or_else(|| {
            let lines: String = catalog.generations.iter().map(line).collect();
            Exit::error(format!(
                "choose a generation; one begins when the cluster is lost or restored:{lines}"
            ))
        })
    }
}

/// Errors: the archive cannot be read, or is empty.
pub fn read_catalog(archive: &Archive) -> Result<Catalog, Exit> {
    let catalog = Catalog::read_all(archive).map_err(Exit::error)?;
    if catalog.generations.is_empty() {
        let advice = archive.advise_bases().unwrap_or_default();
        return Err(Exit::error(format!("{} contains no continuous backup{advice}", archive.target())));
    }

    for base in &catalog.bases_beyond_links {
        print_error_line(&format!(
            "Warning: {}/{base} is newer than the links of its generation. To restore it, name it by itself.",
            archive.target()
        ));
    }
    Ok(catalog)
}

fn warn_of_clock(generation: &Generation, goal: Goal, restored: &Restored) {
    let is_by_time = matches!(goal, Goal::Time(_));

    if let Some(step) = generation.clock_steps.last()
        && (is_by_time || generation.is_ambiguous(restored.moment.unix_ms))
    {
        let [from, to] = [step.from_ms, step.to_ms].map(time_text);
        print_error_line(&format!(
            "Warning: times are those of the uploader's clock, which has jumped from {from} to {to}."
        ));
    }

    // An uploader cannot notice a clock that is wrong until it ends.
    if let Some((_, last)) = generation.extent()
        && is_by_time
        && last.unix_ms > Utc::now().timestamp_millis() + ArchivedMoment::PRECISION_MS
    {
        print_error_line(&format!(
            "Warning: the archive ends at {}, which is in the future here. If the uploader's clock was ahead, this \
             moment lacks writes; choose one with --rev.",
            last.time()
        ));
    }
}
