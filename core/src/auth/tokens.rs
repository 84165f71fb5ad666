//! Simple tokens. They are assigned by log entries, and each member keeps them in memory for a limited time.
//!
//! A member that has been restarted, or has received the state from a leader, has no tokens. Its clients log in again.
//! Source: etcd 3.7.4 `server/auth/simple_token.go`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Secret;
use crate::base::{Instant, LogIndex};
use crate::footprint::{block_bytes, entry_bytes};

/// Number of letters at the start of a token.
pub const TOKEN_PREFIX_LETTERS: usize = 16;

const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The valid tokens, with their users and expiry.
#[derive(Debug)]
pub struct Tokens {
    ttl_ns: u64,
    by_token: BTreeMap<Secret, Token>,
    allocated_bytes: u64,
}

#[derive(Debug)]
struct Token {
    user: String,
    until: Instant,
}

impl Token {
    fn allocated_bytes(&self) -> u64 {
        /// The text of a token, and the counters that share it with the response.
        const TEXT_BYTES: u64 = 64;
        entry_bytes::<Secret, Token>() + TEXT_BYTES + block_bytes(self.user.len())
    }
}

impl Tokens {
    /// `ttl_ns`: time from the last use on this member (`--auth-token-ttl`).
    pub fn new(ttl_ns: u64) -> Tokens {
        Tokens { ttl_ns, by_token: BTreeMap::new(), allocated_bytes: 0 }
    }

    pub fn assign(&mut self, token: Secret, user: String, now: Instant) {
        let until = now.plus_ns(self.ttl_ns);
        let entry = Token { user, until };
        self.allocated_bytes += entry.allocated_bytes();
        self.allocated_bytes -= self.by_token.insert(token, entry).map_or(0, |old| old.allocated_bytes());
    }

    /// The user of a token. This counts as a use, and extends its lifetime.
    pub fn user_of(&mut self, token: &Secret, now: Instant) -> Option<&str> {
        let entry = self.by_token.get_mut(token).filter(|entry| entry.until > now)?;
        entry.until = now.plus_ns(self.ttl_ns);
        Some(&entry.user)
    }

    /// The user of a token that has not expired. Does not extend its lifetime.
    pub(crate) fn user_if_valid(&self, token: &Secret, now: Instant) -> Option<&str> {
        self.by_token.get(token).filter(|entry| entry.until > now).map(|entry| entry.user.as_str())
    }

    /// The user of a token, for audit records. Does not extend its lifetime.
    pub fn peek(&self, token: &Secret) -> Option<&str> {
        self.by_token.get(token).map(|entry| entry.user.as_str())
    }

    /// Removes all tokens of a user.
    pub fn revoke(&mut self, user: &str) {
        self.retain(|token| token.user != user);
    }

    /// Removes all tokens.
    pub fn clear(&mut self) {
        self.retain(|_| false);
    }

    /// Removes expired tokens.
    pub fn expire(&mut self, now: Instant) {
        self.retain(|token| token.until > now);
    }

    /// If the tokens take more memory, removes the half that has been unused for longest. Their clients log in again.
    pub(crate) fn limit(&mut self, bytes_max: u64) {
        while self.allocated_bytes > bytes_max {
            let mut ends: Vec<Instant> = self.by_token.values().map(|token| token.until).collect();
            let (_, median, _) = ends.select_nth_unstable((self.by_token.len() - 1) / 2);
            self.expire(*median);
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes
    }

    pub(crate) fn assert_invariants(&self) {
        let counted_bytes: u64 = self.by_token.values().map(Token::allocated_bytes).sum();
        assert_eq!(self.allocated_bytes, counted_bytes, "each token is counted once");
    }

    fn retain(&mut self, is_kept: impl Fn(&Token) -> bool) {
        let removed = self.by_token.extract_if(.., |_, token| !is_kept(token));
        self.allocated_bytes -= removed.map(|(_, token)| token.allocated_bytes()).sum::<u64>();
    }

    /// The number of tokens that `expire` would remove.
    pub(crate) fn expired_count(&self, now: Instant) -> usize {
        self.by_token.values().filter(|token| token.until <= now).count()
    }
}

/// The start of a token, made from secret random bits. It contains about 91 bits of them.
pub fn token_prefix(mut entropy: u128) -> Secret {
    let mut prefix = Vec::with_capacity(TOKEN_PREFIX_LETTERS);
    for _ in 0..TOKEN_PREFIX_LETTERS {
        prefix.push(LETTERS[(entropy % 52) as usize]);
        entropy /= 52;
    }
    Secret(Bytes::from(prefix))
}

/// The log entry that assigned a token, which the token itself contains. A member can only check the token after
/// applying this entry. `None`: it is not a simple token.
pub fn token_index(token: &Secret) -> Option<LogIndex> {
    let text = std::str::from_utf8(&token.0).ok()?;
    let (_, index) = text.split_once('.')?;
    // Go accepts no sign here.
    let is_number = !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| index.parse().ok().map(LogIndex)).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_expires_ttl_after_its_last_use() {
        let mut tokens = Tokens::new(100);
        let token = Secret::new("abc.7");
        tokens.assign(token.clone(), "u".into(), Instant(0));
        assert_eq!(tokens.user_of(&token, Instant(99)), Some("u"));
        assert_eq!(tokens.user_of(&token, Instant(198)), Some("u"));
        assert_eq!(tokens.peek(&token), Some("u"));
        assert_eq!(tokens.user_of(&token, Instant(298)), None, "`peek` does not extend the lifetime");
        tokens.expire(Instant(298));
        assert!(tokens.by_token.is_empty());
    }

    #[test]
    fn revoke_removes_all_tokens_of_a_user() {
        let mut tokens = Tokens::new(100);
        for (token, user) in [("a.1", "u"), ("b.2", "v"), ("c.3", "u")] {
            tokens.assign(Secret::new(token), user.into(), Instant(0));
        }
        tokens.revoke("u");
        assert_eq!(tokens.user_of(&Secret::new("a.1"), Instant(1)), None);
        assert_eq!(tokens.user_of(&Secret::new("b.2"), Instant(1)), Some("v"));
        tokens.clear();
        assert_eq!(tokens.user_of(&Secret::new("b.2"), Instant(1)), None);
    }

    #[test]
    fn prefix_consists_of_letters_and_depends_on_the_entropy() {
        let one = token_prefix(u128::MAX);
        assert_eq!(one.0.len(), TOKEN_PREFIX_LETTERS);
        assert!(one.0.iter().all(u8::is_ascii_alphabetic));
        assert_ne!(one, token_prefix(u128::MAX - 1));
        assert_ne!(token_prefix(0), token_prefix(1));
    }

    #[test]
    fn token_index_follows_the_only_dot() {
        assert_eq!(token_index(&Secret::new("abc.17")), Some(LogIndex(17)));
        for text in ["abc", "abc.", "abc.+1", "abc.1.2", "abc.x", "abc.99999999999999999999", ""] {
            assert_eq!(token_index(&Secret::new(text)), None, "{text}");
        }
        assert_eq!(token_index(&Secret(Bytes::from_static(&[0xff, b'.', b'1']))), None);
    }
}
