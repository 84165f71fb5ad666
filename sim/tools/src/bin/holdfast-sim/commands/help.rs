//! The main help text, which lists the commands for users before those for Holdfast's developers.

use clap::Command;

/// In the order in which a new user needs them.
const FOR_USERS: [&str; 9] =
    ["demo", "new", "story", "why", "explain", "inspect", "shrink", "incident", "recording"];

/// clap has only one heading for all subcommands.
pub fn with_two_lists(program: Command) -> Command {
    let for_users = program.clone().mut_subcommands(|command| match position(&command) {
        Some(position) => command.display_order(position),
        None => command.hide(true),
    });
    let for_developers = program
        .clone()
        .mut_subcommands(|command| if position(&command).is_some() { command.hide(true) } else { command });

    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n\
         User commands:\n{}\nDeveloper commands:\n{}\nOptions:\n{{options}}",
        list(for_users),
        list(for_developers.disable_help_subcommand(true))
    ))
}

fn position(command: &Command) -> Option<usize> {
    FOR_USERS.iter().position(|name| *name == command.get_name())
}

fn list(program: Command) -> String {
    program.help_template("{subcommands}").render_help().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn each_command_is_listed_once_and_those_for_users_first() {
        let help = with_two_lists(Cli::command()).render_help().to_string();
        let (for_users, for_developers) = help.split_once("Developer commands:").expect("it has the heading");

        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let entry = format!("\n  {} ", command.get_name());
            let is_for_users = position(command).is_some();
            assert_eq!(for_users.contains(&entry), is_for_users, "{entry}{help}");
            assert_eq!(for_developers.contains(&entry), !is_for_users, "{entry}{help}");
        }
        assert!(FOR_USERS.iter().all(|name| Cli::command().find_subcommand(name).is_some()));
    }
}
