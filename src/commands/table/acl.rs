//! Rows of the ACL commands.

use crate::commands::server::acl;
use crate::execution::Handler;
use crate::execution::spec::*;

const COMMON_FLAGS: Flags = NOSCRIPT | LOADING | STALE;
const ADMIN_FLAGS: Flags = ADMIN | COMMON_FLAGS;

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Server, name, arity, flags, 0, handler)
}

pub static ROWS: &[CommandSpec] = &[CommandSpec::container(CommandGroup::Server, "acl")
    .doc("6.0.0", "Commands about users.", "Depends on the subcommand")
    .subcommands(&[
        row("cat", -2, COMMON_FLAGS, acl::cat)
            .doc(
                "6.0.0",
                "Lists the command categories, or the commands of a category.",
                "O(1), because their number is fixed",
            )
            .args(&[string("category").optional()]),
        row("deluser", -3, ADMIN_FLAGS, acl::deluser)
            .doc("6.0.0", "Removes users and closes their connections.", "O(1) amortized, for a user with few rules")
            .tips(ALL_NODES)
            .args(&[string("username").multiple()]),
        row("dryrun", -4, ADMIN_FLAGS, acl::dryrun)
            .doc("7.0.0", "Checks if a user may run a command, without running it.", "O(1)")
            .args(&[string("username"), string("command"), string("arg").optional().multiple()]),
        row("genpass", -2, COMMON_FLAGS, acl::genpass)
            .doc("6.0.0", "Generates a random password.", "O(1)")
            .args(&[integer("bits").optional()]),
        row("getuser", 3, ADMIN_FLAGS, acl::getuser)
            .doc("6.0.0", "Describes a user.", "O(N), N: the user's passwords, rules and patterns")
            .history(&[
                ("6.2.0", "Shows patterns of channels."),
                ("7.0.0", "Shows selectors; keys and channels are shown as rules, no longer as lists."),
            ])
            .args(&[string("username")]),
        row("help", 2, LOADING | STALE, acl::help).doc("6.0.0", "Lists the subcommands.", "O(1)"),
        row("list", 2, ADMIN_FLAGS, acl::list).doc(
            "6.0.0",
            "Lists all users in the format of the ACL file.",
            "O(N), N: users",
        ),
        row("load", 2, ADMIN_FLAGS, acl::load).doc("6.0.0", "Loads all users from the ACL file.", "O(N), N: users"),
        row("log", -2, ADMIN_FLAGS, acl::log)
            .spread(Spread::Nodes(Merge::Newest))
            .doc("6.0.0", "Shows the latest denied calls and logins, or clears this log.", "O(N), N: entries shown")
            .history(&[("7.2.0", "Entries have an ID, and the times of their creation and last update.")])
            .args(&[one_of("operation", &[integer("count"), word("reset", "RESET")]).optional()]),
        row("save", 2, ADMIN_FLAGS, acl::save)
            .doc("6.0.0", "Saves all users to the ACL file.", "O(N), N: users")
            .tips(ALL_NODES),
        row("setuser", -3, ADMIN_FLAGS, acl::setuser)
            .doc("6.0.0", "Creates a user, or changes its rules.", "O(N), N: rules")
            .history(&[
                ("6.2.0", "Rules about channels."),
                ("7.0.0", "Selectors, and rules about reading and writing keys."),
            ])
            .tips(ALL_NODES)
            .args(&[string("username"), string("rule").optional().multiple()]),
        row("users", 2, ADMIN_FLAGS, acl::users).doc("6.0.0", "Lists the names of the users.", "O(N), N: users"),
        row("whoami", 2, COMMON_FLAGS, acl::whoami).doc("6.0.0", "Returns the user of the connection.", "O(1)"),
    ])];

const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
