//! The help for `-h`, which fits on the screen. What has no room there is left to `--help`.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::layout::{GROUPS, HEADING, NAME};

/// The screen height to assume if the real height is unknown or smaller.
const USUAL_LINES: usize = 24;

/// How many lines of help fit on the screen.
fn screen_lines() -> usize {
    let stated = std::env::var("LINES").ok().and_then(|lines| lines.parse().ok());
    let measured = || terminal_size::terminal_size_of(std::io::stdout()).map(|(_, height)| height.0.into());
    // Leave one line for the shell's prompt.
    stated.or_else(measured).unwrap_or(0).max(USUAL_LINES) - 1
}

/// Returns shortened help if the command line `words` has `-h` or no arguments at all. `None` if it asks for no help,
/// or if the whole help fits on the screen.
pub fn brief(root: Command, words: &[OsString]) -> Option<StyledStr> {
    // The words before this position name the command.
    let help_position = words.iter().position(|word| word == "-h").or((words.len() == 1).then_some(1))?;
    let mut root = root;
    root.build();
    let command =
        words[1..help_position].iter().fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let is_root = std::ptr::eq(command, &root);
    shorten(command, screen_lines(), is_root)
}

/// Shortens the help of `command` to `max_lines` by hiding its last options or subcommands. `None` if the full help
/// fits.
fn shorten(command: &Command, max_lines: usize, is_root: bool) -> Option<StyledStr> {
    let fits = |help: &StyledStr| help.to_string().lines().count() <= max_lines;
    if fits(&command.clone().render_help()) {
        return None;
    }
    if is_root {
        return Some(command.clone().help_template(overview(command)).render_help());
    }
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let example =
        command.get_after_help().map(|examples| first_example(&examples.ansi().to_string())).unwrap_or_default();
    let ending = format!("{example}\n\n`{name} --help` shows everything.");
    if command.has_subcommands() {
        let count = command.get_subcommands().count();
        return (1..=count).rev().map(|shown_count| with_first_subcommands(command, shown_count, &ending)).find(fits);
    }
    let is_optional = |option: &&Arg| !option.is_positional() && !option.is_required_set() && !option.is_hide_set();
    let mut options: Vec<&Arg> = command.get_arguments().filter(is_optional).collect();
    options.sort_by_key(|option| (option.get_help_heading().is_some(), option.get_display_order()));
    // Hide one more option each time, until the help fits. If it never does, the shortest form is returned.
    let mut help = None;
    for shown_count in (0..=options.len()).rev() {
        let is_hidden = |option: &Arg| options[shown_count..].iter().any(|hidden| hidden.get_id() == option.get_id());
        let mut shortened_command = command
            .clone()
            .after_help(ending.clone())
            .mut_args(|option| if is_hidden(&option) { option.hide(true) } else { first_sentence(option) });
        if fits(help.insert(shortened_command.render_help())) {
            break;
        }
    }
    help
}

/// The help that describes the first `shown_count` subcommands, and only names the others.
fn with_first_subcommands(command: &Command, shown_count: usize, ending: &str) -> StyledStr {
    let names = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).map(Command::get_name);
    let other_names: Vec<&str> = names.filter(|name| *name != "help").skip(shown_count).collect();
    let more_line = if other_names.is_empty() { String::new() } else { format!("More: {}\n\n", other_names.join(" ")) };
    let is_hidden =
        |subcommand: &Command| subcommand.get_name() == "help" || other_names.contains(&subcommand.get_name());
    let shorten = |subcommand: Command| {
        if is_hidden(&subcommand) { subcommand.hide(true) } else { about_in_one_sentence(subcommand) }
    };
    command.clone().mut_subcommands(shorten).after_help(more_line + ending).render_help()
}

/// Cuts an Examples section down to its heading and its first example, including the lines that continue it after a
/// backslash.
fn first_example(examples: &str) -> String {
    let lines: Vec<&str> = examples.lines().collect();
    let last = lines.iter().skip(1).position(|line| !line.ends_with('\\')).map_or(0, |at| at + 1);
    lines.into_iter().take(last + 1).collect::<Vec<_>>().join("\n")
}

/// Cuts an option's help down to its first sentence.
fn first_sentence(option: Arg) -> Arg {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let first = help.split(". ").next().unwrap_or_default().to_owned();
    option.help(first).hide_env(true)
}

fn about_in_one_sentence(command: Command) -> Command {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    command.about(about.split(". ").next().unwrap_or_default().to_owned())
}

/// The template that describes the everyday commands, and only names the others.
fn overview(root: &Command) -> String {
    let [(heading, everyday), others @ ..] = GROUPS;
    let mut template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{HEADING}{heading}:{HEADING:#}\n");
    for command in everyday.split(' ').filter_map(|name| root.find_subcommand(name)) {
        let _ =
            writeln!(template, "  {NAME}{:<9}{NAME:#}{}", command.get_name(), command.get_about().unwrap_or_default());
    }
    let _ = writeln!(template, "\n{HEADING}More, which `fluvial --help` describes:{HEADING:#}");
    for (_, names) in others {
        let _ = writeln!(template, "  {names}");
    }
    template
}
