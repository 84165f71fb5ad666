//! A method for each action of `holdfast lab do`.

use std::time::Duration;

use crate::{Cluster, Error};

impl Cluster {
    /// Cuts a member off from all others. Clients still reach it.
    pub fn isolate(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("isolate {member}"))
    }

    /// Cuts all members off from each other.
    pub fn drop_quorum(&self) -> Result<String, Error> {
        self.act("drop quorum")
    }

    /// Stops a member at once, like SIGKILL.
    pub fn kill(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("kill {member}"))
    }

    /// Starts a member with its data.
    pub fn restart(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("restart {member}"))
    }

    /// Suspends a member like SIGSTOP, until the cluster is healed.
    pub fn pause(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("pause {member}"))
    }

    /// Delays each write of a member.
    pub fn slow_disk(&self, member: &str, duration: Duration) -> Result<String, Error> {
        self.act(&format!("slow disk {member} {}ms", duration.as_millis()))
    }

    /// Makes the writes of a member fail for lack of space.
    pub fn fill_disk(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("fill disk {member}"))
    }

    /// Ends all faults, except that killed members stay down.
    pub fn heal(&self) -> Result<String, Error> {
        self.act("heal")
    }

    /// Transfers leadership to a member.
    pub fn move_leader(&self, member: &str) -> Result<String, Error> {
        self.act(&format!("move leader {member}"))
    }

    /// Removes all old revisions.
    pub fn compact(&self) -> Result<String, Error> {
        self.act("compact")
    }

    /// Closes the connections of all clients.
    pub fn close_connections(&self) -> Result<String, Error> {
        self.act("close connections")
    }

    /// Applies the next writes, but closes their connections instead of replying.
    pub fn lose_replies(&self, count: u32) -> Result<String, Error> {
        self.act(&format!("lose replies {count}"))
    }

    /// Ends a lease, and notifies its holder at once.
    pub fn expire_lease(&self, lease: i64) -> Result<String, Error> {
        self.act(&format!("expire lease {lease:x}"))
    }

    /// Ends a lease. Its holder notices only at its next renewal.
    pub fn revoke_lease(&self, lease: i64) -> Result<String, Error> {
        self.act(&format!("revoke lease {lease:x}"))
    }

    /// Lets time pass. Abandoned leases end, and those of living clients stay.
    pub fn elapse(&self, duration: Duration) -> Result<String, Error> {
        self.act(&format!("elapse {}ms", duration.as_millis()))
    }

    /// Lets time pass in which no client renews a lease.
    pub fn advance(&self, duration: Duration) -> Result<String, Error> {
        self.act(&format!("advance {}ms", duration.as_millis()))
    }

    /// Stops the clock, so that nothing expires.
    pub fn freeze(&self) -> Result<String, Error> {
        self.act("freeze")
    }

    /// Starts the clock again.
    pub fn unfreeze(&self) -> Result<String, Error> {
        self.act("run")
    }

    /// Saves a copy of all keys, leases, users and roles.
    pub fn save(&self, name: &str) -> Result<String, Error> {
        self.act(&format!("save {name}"))
    }

    /// Restores a saved copy.
    pub fn load(&self, name: &str) -> Result<String, Error> {
        self.act(&format!("load {name}"))
    }

    /// Ends all faults, restarts all members, and deletes everything.
    pub fn reset(&self) -> Result<String, Error> {
        self.act("reset")
    }
}
