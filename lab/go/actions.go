package lab

import "time"

// Isolate cuts a member off from all others. Clients still reach it.
func (c *Cluster) Isolate(member Name) {
	c.t.Helper()
	c.must("isolate %s", member)
}

// DropQuorum cuts all members off from each other.
func (c *Cluster) DropQuorum() {
	c.t.Helper()
	c.must("drop quorum")
}

// Kill stops a member at once, like SIGKILL.
func (c *Cluster) Kill(member Name) {
	c.t.Helper()
	c.must("kill %s", member)
}

// Restart starts a member with its data.
func (c *Cluster) Restart(member Name) {
	c.t.Helper()
	c.must("restart %s", member)
}

// Pause suspends a member like SIGSTOP, until the cluster is healed.
func (c *Cluster) Pause(member Name) {
	c.t.Helper()
	c.must("pause %s", member)
}

// SlowDisk delays each write of a member.
func (c *Cluster) SlowDisk(member Name, duration time.Duration) {
	c.t.Helper()
	c.must("slow disk %s %dms", member, duration.Milliseconds())
}

// FillDisk makes the writes of a member fail for lack of space.
func (c *Cluster) FillDisk(member Name) {
	c.t.Helper()
	c.must("fill disk %s", member)
}

// Heal ends all faults, except that killed members stay down.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.must("heal")
}

// MoveLeader transfers leadership to a member.
func (c *Cluster) MoveLeader(member Name) {
	c.t.Helper()
	c.must("move leader %s", member)
}

// Compact removes all old revisions.
func (c *Cluster) Compact() {
	c.t.Helper()
	c.must("compact")
}

// CloseConnections closes the connections of all clients.
func (c *Cluster) CloseConnections() {
	c.t.Helper()
	c.must("close connections")
}

// LoseReplies applies the next writes, but closes their connections instead of replying.
func (c *Cluster) LoseReplies(count int) {
	c.t.Helper()
	c.must("lose replies %d", count)
}

// ExpireLease ends a lease, and notifies its holder at once.
func (c *Cluster) ExpireLease(lease int64) {
	c.t.Helper()
	c.must("expire lease %x", lease)
}

// RevokeLease ends a lease. Its holder notices only at its next renewal.
func (c *Cluster) RevokeLease(lease int64) {
	c.t.Helper()
	c.must("revoke lease %x", lease)
}

// Elapse lets time pass. Abandoned leases end, and those of living clients stay.
func (c *Cluster) Elapse(duration time.Duration) {
	c.t.Helper()
	c.must("elapse %dms", duration.Milliseconds())
}

// Advance lets time pass in which no client renews a lease.
func (c *Cluster) Advance(duration time.Duration) {
	c.t.Helper()
	c.must("advance %dms", duration.Milliseconds())
}

// Freeze stops the clock, so that nothing expires.
func (c *Cluster) Freeze() {
	c.t.Helper()
	c.must("freeze")
}

// Unfreeze starts the clock again.
func (c *Cluster) Unfreeze() {
	c.t.Helper()
	c.must("run")
}

// Save saves a copy of all keys, leases, users and roles.
func (c *Cluster) Save(name string) {
	c.t.Helper()
	c.must("save %s", name)
}

// Load restores a saved copy.
func (c *Cluster) Load(name string) {
	c.t.Helper()
	c.must("load %s", name)
}

// Reset ends all faults, restarts all members, and deletes everything.
func (c *Cluster) Reset() {
	c.t.Helper()
	c.must("reset")
}
