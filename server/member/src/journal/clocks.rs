//! Reads the clocks of this machine, for the moments in the journal.

use holdfast_api::clock::WallClock;
use holdfast_core::internal::past::Clocks;
use rustix::time::clock_gettime;
use sha2::{Digest, Sha256};

use crate::host::system::{UPTIME, uptime_origin};

/// Reads the wall clock and the uptime of this machine together.
#[derive(Clone, Copy, Debug)]
pub struct MachineClocks {
    boot: u64,
}

impl MachineClocks {
    pub fn new() -> MachineClocks {
        let Some(origin) = uptime_origin() else {
            // The uptimes of different runs cannot be compared, so each run is treated as a start of the machine.
            return MachineClocks { boot: rand::random() };
        };
        let digest = Sha256::digest(origin);
        let boot = digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        MachineClocks { boot }
    }

    pub fn read(&self) -> Clocks {
        let uptime = clock_gettime(UPTIME);
        let nanos = i128::from(uptime.tv_sec) * 1_000_000_000 + i128::from(uptime.tv_nsec);
        Clocks {
            unix_ms: WallClock::TRUE.unix_ms(),
            boot: self.boot,
            uptime_ns: u64::try_from(nanos).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn readings_have_the_same_boot_id_and_ascending_uptimes() {
        let first = MachineClocks::new().read();
        let second = MachineClocks::new().read();
        assert_eq!(first.boot, second.boot);
        assert!(second.uptime_ns > first.uptime_ns);
    }
}
