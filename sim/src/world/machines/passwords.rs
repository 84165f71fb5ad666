//! Passwords without bcrypt: a simulated hash consists of a salt and the password itself, and takes a random time.

use bytes::Bytes;
use holdfast_core::boundary::Input;
use holdfast_core::request::Secret;

use super::Machines;
use crate::plan::MS;
use crate::rng::Rng;
use crate::world::environment::Environment;
use crate::world::event::{Completion, ProcessEvent};

/// Longest time to make or check a hash.
const TAKES_NS_MAX: u64 = 300 * MS;

impl Machines {
    pub fn hash_password(&mut self, env: &mut Environment, m: usize, job: u64, password: &Secret) {
        let mut rng = password_rng(env, m);
        let salt = format!("{}:", rng.next());
        let hash = Secret(Bytes::from([salt.as_bytes(), &password.0[..]].concat()));
        self.finish_password(env, m, &mut rng, Input::PasswordHashed { job, hash });
    }

    pub fn check_password(
        &mut self,
        env: &mut Environment,
        m: usize,
        job: u64,
        password: &Secret,
        hash: &Secret,
    ) {
        let is_correct = !hash.0.is_empty() && password_of(hash) == *password;
        let mut rng = password_rng(env, m);
        let entropy = u128::from(rng.next()) << 64 | u128::from(rng.next());
        self.finish_password(env, m, &mut rng, Input::PasswordChecked { job, fits: is_correct, entropy });
    }

    /// Delivers the result of a job after a random time. Later jobs may finish first.
    fn finish_password(&mut self, env: &mut Environment, m: usize, rng: &mut Rng, input: Input) {
        let takes_ns = rng.log_between(1, TAKES_NS_MAX);
        let process = self[m].process.as_mut().expect("it is running");
        let slot = process.passwords.len() as u32;
        process.passwords.push(Some(input));
        let run = process.run;
        env.clock.schedule_after(takes_ns, ProcessEvent::Complete(Completion::Password(slot)).of(run));
    }

    pub fn on_password(&mut self, env: &mut Environment, m: usize, slot: u32) {
        let process = self[m].process.as_mut().expect("it is running");
        let input = process.passwords[slot as usize].take().expect("each job ends once");
        self.add_input(env, m, input);
    }
}

/// Random stream for durations, salts and entropy.
fn password_rng(env: &Environment, m: usize) -> Rng {
    env.random.rng_for("words", m as u64, env.clock.now_ns)
}

/// The password in a simulated hash.
pub fn password_of(hash: &Secret) -> Secret {
    match hash.0.iter().position(|byte| *byte == b':') {
        Some(colon) => Secret(hash.0.slice(colon + 1..)),
        None => Secret::default(),
    }
}
