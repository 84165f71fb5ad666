//! A base by itself, which needs no link: in a bucket, or encrypted in any directory.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Seek as _;
use std::path::Path;

use holdfast_api::go::system::error_text;
use holdfast_archive::names::{GENERATIONS, Name};
use holdfast_archive::objects::{ObjectReadError, Objects as _};

use super::seal::{Key, UnsealError, is_sealed};
use super::store::scratch_file;
use super::{Archive, ENCRYPTION_KEY_FILE, is_url};
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::Exit;

/// The key of a base depends on its generation. If the file has left its directory, so many are tried.
const GUESSED_GENERATIONS: u32 = 1000;

/// How many bases an error names.
const NAMED_BASES_MAX: usize = 3;

/// Returns the plain snapshot as a temporary file. `None`: the target is an archive, or an ordinary file.
pub async fn fetch(parsed: &ParsedArgs, target: &OsStr) -> Result<Option<File>, Exit> {
    let text = target.to_string_lossy();
    let in_archive = text.rfind(GENERATIONS).and_then(|at| Some((&text[..at], Name::parse(&text[at..])?)));

    let mut plain = match in_archive {
        Some((root, name @ Name::Base { .. })) if is_url(target) => {
            let archive = Archive::open_for_reading(parsed, root.as_ref())?;
            archive.run(move |archive| archive.fetch(name)).await.map_err(Exit::error)?
        }
        _ if parsed.is_on_command_line(ENCRYPTION_KEY_FILE) && Path::new(target).is_file() => {
            let key = Key::read(parsed.os_text(ENCRYPTION_KEY_FILE).as_ref())?;
            decrypt(&key, target.as_ref()).map_err(|error| match error {
                UnsealError::Io(error) => Exit::error(format!("read {text}: {}", error_text(&error))),
                UnsealError::Altered => Exit::error(format!("{text} is cut or altered, or has been renamed")),
                UnsealError::Key(why) => Exit::error(format!("{text} {why}")),
            })?
        }
        _ => return Ok(None),
    };

    plain.rewind().map_err(Exit::error)?;
    Ok(Some(plain))
}

fn decrypt(key: &Key, path: &Path) -> Result<File, UnsealError> {
    let mut sealed = File::open(path)?;
    if !is_sealed(&sealed) {
        return Err(UnsealError::Key("is not encrypted, but a key was given"));
    }

    let file_name = path.file_name().unwrap_or_default().display();
    let name_in = |generation: u32| format!("{GENERATIONS}/{generation}/{file_name}");
    if !matches!(Name::parse(&name_in(1)), Some(Name::Base { .. })) {
        return Err(UnsealError::Key(
            "can be decrypted only under its name in the archive, snapshot-TIME-REVISION-HASH.db",
        ));
    }

    let of_directory = path.parent().and_then(|directory| directory.file_name()?.to_str()?.parse().ok());
    let plain = scratch_file(&std::env::temp_dir())?;

    for generation in of_directory.into_iter().chain(1..=GUESSED_GENERATIONS) {
        sealed.rewind()?;
        match key.open(&name_in(generation), &sealed, &plain) {
            // A wrong name fails at the first segment.
            Err(UnsealError::Altered) if plain.metadata()?.len() == 0 => {}
            opened => return opened.map(|()| plain),
        }
    }
    Err(UnsealError::Altered)
}

impl Archive {
    /// The last lines of an error about missing or damaged links. They name the newest bases.
    pub fn advise_bases(&self) -> Result<String, ObjectReadError> {
        let mut bases = self.list()?;
        bases.retain(|name| matches!(name, Name::Base { .. }));
        bases.sort();
        if bases.is_empty() {
            return Ok(String::new());
        }

        let newest =
            bases.iter().rev().take(NAMED_BASES_MAX).map(|name| format!("\n  {}/{name}", self.target));
        Ok(format!(
            "\nEach intact base can also be restored by itself. The newest are:{}",
            String::from_iter(newest)
        ))
    }
}
