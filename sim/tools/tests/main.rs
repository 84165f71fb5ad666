//! Tests of the simulator and its checks. They are one program, because it builds and runs faster than one for each
//! file.

mod answers;
mod blackbox;
mod blackbox_brute;
mod canary;
mod canary_table;
mod crash_states;
mod demo;
mod every_effect;
mod examples;
mod explain;
mod external;
mod far_apart;
mod golden;
mod hostile;
mod incidents;
mod monitors;
mod mutants;
mod planted;
mod recorded_plans;
mod shrink;
mod sizes;
mod transcripts;
mod world_examples;
