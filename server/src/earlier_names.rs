//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

/// The modules that were at the top of the crate.
pub mod top {
    pub use crate::disk::data_dir;
    pub use crate::host::supervisor;
    pub use crate::http::{grpc_count, header_trace};
    pub use crate::logs::{announce, event_log as notes};
    pub use crate::member::{boot, clock, passwords, run, streams};
    pub use crate::metrics::process as process_stats;
    pub use crate::tls::{jwt, ports as secure};

    pub mod core_loop {
        pub use crate::member::core_loop::{CoreLoop, CoreLoopParts as Parts, Event, ExitReason as Death};
    }

    pub mod door {
        pub use crate::peers::listener::PeerListener as PeerDoor;
    }

    pub mod http_peer {
        pub use crate::http::peer_port::{PeerEndpoints, RequestSender as Asker};
    }

    pub mod lane {
        pub use crate::host::worker::{Worker as Lane, start, start_with_sockets};
    }

    pub mod open_files {
        pub use crate::host::open_files::{
            ConnectionLimits as Rooms, connection_limits as share_out, raise_limit,
        };
    }

    pub mod ports {
        pub use crate::http::ports::{PortOptions as Terms, *};
    }

    pub mod restore {
        pub use crate::disk::restore::{RestoreOptions as Plan, *};
    }
}

pub mod config {
    pub use crate::command::table as command_table;
    pub use crate::config::{ReadContext as Surroundings, StartAction as Outcome};

    pub mod dry_run {
        pub use crate::command::check_config::{USAGE, main};
    }

    pub mod duration {
        pub use holdfast_api::go::duration::GoDuration;

        pub fn parse(text: &str) -> Option<i64> {
            holdfast_api::go::duration::parse_ns(text).ok()
        }
    }
}
