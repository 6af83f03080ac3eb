//! Values with their own syntax: save points, output buffer limits, classes of keyspace events, addresses and others.

use super::directive::{Directive, DirectiveKind, ParseState, RewriteAction};
use super::line::ConfigLine;
use super::text;
use super::value::{DirectiveValue, as_bytes, invalid_word_error, one_line};
use crate::base::number::parse_i64;

/// `save`: pairs of seconds and number of changes.
impl DirectiveValue for Vec<(u64, u64)> {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], state: &mut ParseState) -> Result<(), String> {
        let arguments = if arguments == [""] { &[] } else { arguments };
        let points: Option<Vec<(u64, u64)>> = arguments.chunks(2).map(parse_save_point).collect();
        let points = points.ok_or("Invalid save parameters")?;
        // In a file, the first `save` line replaces the defaults. Later lines add save points. An empty line `save ""`
        // removes all save points.
        if !state.from_file || !state.has_save_line || arguments.is_empty() {
            self.clear();
        }
        state.has_save_line = true;
        self.extend(points);
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let points: Vec<String> = self.iter().map(|(seconds, changes)| format!("{seconds} {changes}")).collect();
        points.join(" ")
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        if self.is_empty() {
            return one_line(ConfigLine::text(directive, b""), self != default);
        }
        let lines =
            self.iter().map(|(seconds, changes)| ConfigLine::words(directive, [seconds, changes].map(u64::to_string)));
        RewriteAction::WriteAllOrNone(lines.collect(), self != default)
    }
}

fn parse_save_point(pair: &[&str]) -> Option<(u64, u64)> {
    let [seconds, changes] = pair else {
        return None;
    };
    let seconds = u64::try_from(text::parse_lenient_integer(seconds)?).ok().filter(|seconds| *seconds >= 1)?;
    let changes = u64::try_from(text::parse_lenient_integer(changes)?).ok()?;
    Some((seconds, changes))
}

/// Limits for the unsent output of one class of clients. 0 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OutputBufferLimit {
    pub hard_bytes: u64,
    pub soft_bytes: u64,
    pub soft_seconds: u64,
}

/// `client-output-buffer-limit`: the limits of each class of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputBufferLimits {
    pub normal: OutputBufferLimit,
    pub replica: OutputBufferLimit,
    pub pubsub: OutputBufferLimit,
}

impl OutputBufferLimits {
    pub const DEFAULT: OutputBufferLimits = OutputBufferLimits {
        normal: OutputBufferLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 },
        replica: OutputBufferLimit { hard_bytes: 256 << 20, soft_bytes: 64 << 20, soft_seconds: 60 },
        pubsub: OutputBufferLimit { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_seconds: 60 },
    };
}

impl DirectiveValue for OutputBufferLimits {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        if !arguments.len().is_multiple_of(4) {
            return Err("Wrong number of arguments in buffer limit configuration.".to_string());
        }
        let mut changed = *self;
        for group in arguments.chunks(4) {
            let class = match group[0].to_ascii_lowercase().as_str() {
                "normal" => &mut changed.normal,
                "replica" | "slave" => &mut changed.replica,
                "pubsub" => &mut changed.pubsub,
                _ => {
                    return Err("Invalid client class specified in buffer limit configuration.".to_string());
                }
            };
            let seconds = text::parse_lenient_integer(group[3]).and_then(|seconds| u64::try_from(seconds).ok());
            let (Some(hard_bytes), Some(soft_bytes), Some(soft_seconds)) =
                (text::parse_memory(group[1]), text::parse_memory(group[2]), seconds)
            else {
                return Err("Error in hard, soft or soft_seconds setting in buffer limit configuration.".to_string());
            };
            *class = OutputBufferLimit { hard_bytes, soft_bytes, soft_seconds };
        }
        *self = changed;
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let classes = [("normal", self.normal), ("slave", self.replica), ("pubsub", self.pubsub)];
        let parts = classes
            .map(|(name, limit)| format!("{name} {} {} {}", limit.hard_bytes, limit.soft_bytes, limit.soft_seconds));
        parts.join(" ")
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        let classes = [
            ("normal", self.normal, default.normal),
            ("replica", self.replica, default.replica),
            ("pubsub", self.pubsub, default.pubsub),
        ];
        let line = |(class, limit, default): (&str, OutputBufferLimit, OutputBufferLimit)| {
            let hard = text::format_memory(limit.hard_bytes);
            let soft = text::format_memory(limit.soft_bytes);
            (ConfigLine::words(directive, [class, &hard, &soft, &limit.soft_seconds.to_string()]), limit != default)
        };
        RewriteAction::WriteEach(classes.map(line).into())
    }
}

/// `bind`: addresses to listen on. `bind ""` means none.
impl DirectiveValue for Vec<String> {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        const ADDRESSES_MAX: usize = 16;
        if arguments.len() > ADDRESSES_MAX {
            return Err("Too many bind addresses specified.".to_string());
        }
        let arguments = if arguments == [""] { &[] } else { arguments };
        *self = arguments.iter().map(|address| address.to_string()).collect();
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        self.join(" ")
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        if self == default {
            return RewriteAction::Remove;
        }
        one_line(ConfigLine::words(directive, self), true)
    }
}

/// `replicaof`: host and port of the primary.
impl DirectiveValue for Option<(String, u16)> {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        let [host, port] = arguments else {
            return Err("wrong number of arguments".to_string());
        };
        if host.eq_ignore_ascii_case("no") && port.eq_ignore_ascii_case("one") {
            *self = None;
            return Ok(());
        }
        let port = text::parse_lenient_integer(port).and_then(|port| u16::try_from(port).ok());
        *self = Some((host.to_string(), port.ok_or("Invalid master port")?));
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        self.as_ref().map_or_else(String::new, |(host, port)| format!("{host} {port}"))
    }

    fn rewrite_action(&self, _default: &Self, directive: &Directive) -> RewriteAction {
        let Some((host, port)) = self else { return RewriteAction::Remove };
        one_line(ConfigLine::words(directive, [host, &port.to_string()]), true)
    }
}

/// `oom-score-adj-values`: the scores of a primary, a replica and a child process.
impl DirectiveValue for [i32; 3] {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        if arguments.len() != 3 {
            return Err("wrong number of arguments".to_string());
        }
        let mut values = [0; 3];
        for (value, argument) in values.iter_mut().zip(arguments) {
            let number = text::parse_lenient_integer(argument).and_then(|number| i32::try_from(number).ok());
            *value = number
                .filter(|number| (-2000..=2000).contains(number))
                .ok_or("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")?;
        }
        *self = values;
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        self.map(|value| value.to_string()).join(" ")
    }
}

impl DirectiveValue for Vec<f64> {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        let arguments = if arguments == [""] { &[] } else { arguments };
        let mut percentiles = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let value: f64 = argument.parse().map_err(|_| "Invalid latency-tracking-info-percentiles parameters")?;
            if !(0.0..=100.0).contains(&value) {
                return Err("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]".to_string());
            }
            percentiles.push(value);
        }
        *self = percentiles;
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let one = |value: &f64| {
            let digits = format!("{value:.6}");
            digits.trim_end_matches('0').trim_end_matches('.').to_string()
        };
        self.iter().map(one).collect::<Vec<_>>().join(" ")
    }
}

/// A memory size, or a percentage of maxmemory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryOrPercent {
    Bytes(u64),
    Percent(u8),
}

impl MemoryOrPercent {
    /// Returns the limit in bytes. 0 means no limit.
    pub fn bytes(self, maxmemory_bytes: u64) -> u64 {
        match self {
            MemoryOrPercent::Bytes(bytes) => bytes,
            MemoryOrPercent::Percent(percent) => (u128::from(maxmemory_bytes) * u128::from(percent) / 100) as u64,
        }
    }
}

impl DirectiveValue for MemoryOrPercent {
    fn assign(&mut self, directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        let (DirectiveKind::MemoryOrPercent(percent_max), [argument]) = (directive.kind, arguments) else {
            return Err("wrong number of arguments".to_string());
        };
        if let Some(bytes) = text::parse_memory(argument) {
            if bytes > i64::MAX as u64 {
                return Err(format!("argument must be between -{percent_max} and {} inclusive", i64::MAX));
            }
            *self = MemoryOrPercent::Bytes(bytes);
            return Ok(());
        }
        let percent =
            argument.strip_suffix('%').and_then(|number| parse_i64(number.as_bytes())).filter(|percent| *percent >= 0);
        let percent = percent.ok_or("argument must be a memory or percent value")?;
        if i128::from(percent) > percent_max {
            return Err(format!("percentage argument must be less or equal to {percent_max}"));
        }
        *self = match percent {
            0 => MemoryOrPercent::Bytes(0),
            percent => MemoryOrPercent::Percent(percent as u8),
        };
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        match self {
            MemoryOrPercent::Bytes(bytes) => bytes.to_string(),
            MemoryOrPercent::Percent(percent) => format!("{percent}%"),
        }
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        let value = match self {
            MemoryOrPercent::Bytes(bytes) => text::format_memory(*bytes),
            MemoryOrPercent::Percent(_) => self.to_text(directive),
        };
        one_line(ConfigLine::words(directive, [value]), self != default)
    }
}

/// `shutdown-on-sigint` and `shutdown-on-sigterm`. If no flag is set, the value is `default`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShutdownFlags {
    pub save: bool,
    pub nosave: bool,
    pub now: bool,
    pub force: bool,
    pub safe: bool,
    pub failover: bool,
}

impl ShutdownFlags {
    /// The words of Redis. `safe` and `failover` are from Valkey.
    pub const NAMES: &'static [&'static str] = &["default", "save", "nosave", "now", "force"];

    /// Sets the flag with this name. Returns false if there is none.
    pub fn set(&mut self, name: &[u8]) -> bool {
        let found = self.named().into_iter().find(|(_, known)| name.eq_ignore_ascii_case(known.as_bytes()));
        let Some((flag, _)) = found else { return false };
        *flag = true;
        true
    }

    fn named(&mut self) -> [(&mut bool, &'static str); 6] {
        let ShutdownFlags { save, nosave, now, force, safe, failover } = self;
        [(save, "save"), (nosave, "nosave"), (now, "now"), (force, "force"), (safe, "safe"), (failover, "failover")]
    }
}

impl DirectiveValue for ShutdownFlags {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        let mut flags = ShutdownFlags::default();
        for argument in arguments {
            if !argument.eq_ignore_ascii_case("default") && !flags.set(argument.as_bytes()) {
                return Err(invalid_word_error(Self::NAMES));
            }
        }
        if arguments.is_empty() {
            return Err(invalid_word_error(Self::NAMES));
        }
        if flags.save && flags.nosave {
            return Err("shutdown options SAVE and NOSAVE can't be used simultaneously".to_string());
        }
        *self = flags;
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let mut flags = *self;
        let set: Vec<&str> = flags.named().into_iter().filter(|(set, _)| **set).map(|(_, name)| name).collect();
        if set.is_empty() { "default".to_string() } else { set.join(" ") }
    }
}

/// `notify-keyspace-events`: the classes of events that are published, and the kinds of channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyspaceEvents(pub u32);

impl KeyspaceEvents {
    pub const KEYSPACE: u32 = 1;
    pub const KEYEVENT: u32 = 1 << 1;
    pub const GENERIC: u32 = 1 << 2;
    pub const STRING: u32 = 1 << 3;
    pub const LIST: u32 = 1 << 4;
    pub const SET: u32 = 1 << 5;
    pub const HASH: u32 = 1 << 6;
    pub const SORTED_SET: u32 = 1 << 7;
    pub const EXPIRED: u32 = 1 << 8;
    pub const EVICTED: u32 = 1 << 9;
    pub const STREAM: u32 = 1 << 10;
    pub const KEY_MISS: u32 = 1 << 11;
    pub const MODULE: u32 = 1 << 13;
    pub const NEW_KEY: u32 = 1 << 14;
    pub const OVERWRITTEN: u32 = 1 << 15;
    pub const TYPE_CHANGED: u32 = 1 << 16;
    pub const ARRAY: u32 = 1 << 17;
    pub const SUBKEYSPACE: u32 = 1 << 18;
    pub const SUBKEYEVENT: u32 = 1 << 19;
    pub const SUBKEYSPACE_ITEM: u32 = 1 << 20;
    pub const SUBKEYSPACE_EVENT: u32 = 1 << 21;
    /// The kinds of channels that name the changed fields of hashes.
    pub const SUBKEY_CHANNELS: u32 =
        Self::SUBKEYSPACE | Self::SUBKEYEVENT | Self::SUBKEYSPACE_ITEM | Self::SUBKEYSPACE_EVENT;
    /// The classes that the letter `A` selects. As in Redis, it does not select `m`, `n`, `o` and `c`.
    pub const ALL: u32 = Self::GENERIC
        | Self::STRING
        | Self::LIST
        | Self::SET
        | Self::HASH
        | Self::SORTED_SET
        | Self::EXPIRED
        | Self::EVICTED
        | Self::STREAM
        | Self::ARRAY
        | Self::MODULE;

    /// The letters in the order in which CONFIG GET shows them.
    const LETTERS: [(char, u32); 21] = [
        ('g', Self::GENERIC),
        ('$', Self::STRING),
        ('l', Self::LIST),
        ('s', Self::SET),
        ('h', Self::HASH),
        ('z', Self::SORTED_SET),
        ('x', Self::EXPIRED),
        ('e', Self::EVICTED),
        ('t', Self::STREAM),
        ('d', Self::MODULE),
        ('a', Self::ARRAY),
        ('n', Self::NEW_KEY),
        ('o', Self::OVERWRITTEN),
        ('c', Self::TYPE_CHANGED),
        ('K', Self::KEYSPACE),
        ('E', Self::KEYEVENT),
        ('m', Self::KEY_MISS),
        ('S', Self::SUBKEYSPACE),
        ('T', Self::SUBKEYEVENT),
        ('I', Self::SUBKEYSPACE_ITEM),
        ('V', Self::SUBKEYSPACE_EVENT),
    ];

    pub fn has(self, class: u32) -> bool {
        self.0 & class != 0
    }
}

impl DirectiveValue for KeyspaceEvents {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        let [letters] = arguments else {
            return Err("wrong number of arguments".to_string());
        };
        let mut classes = 0;
        for letter in letters.chars() {
            let known = Self::LETTERS.iter().find(|(name, _)| *name == letter);
            classes |= match known {
                Some((_, class)) => *class,
                None if letter == 'A' => Self::ALL,
                None => {
                    return Err("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.".to_string());
                }
            };
        }
        *self = KeyspaceEvents(classes);
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let all = self.0 & Self::ALL == Self::ALL;
        // Show `A` in place of the classes that it includes, then the remaining letters. Redis omits `n` after `A`, but
        // Cairn shows it.
        let mut shown = if all { "A".to_string() } else { String::new() };
        let letters = Self::LETTERS.iter().filter(|(_, class)| self.has(*class));
        shown.extend(letters.filter(|(_, class)| !all || class & Self::ALL == 0).map(|(letter, _)| *letter));
        shown
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        one_line(ConfigLine::text(directive, self.to_text(directive).as_bytes()), self != default)
    }
}

/// A directive that may occur several times in a file: the arguments of each line. They may have any bytes.
impl DirectiveValue for Vec<Vec<Vec<u8>>> {
    fn assign(&mut self, directive: &Directive, arguments: &[&str], state: &mut ParseState) -> Result<(), String> {
        self.assign_bytes(directive, &as_bytes(arguments), state)
    }

    fn assign_bytes(&mut self, directive: &Directive, arguments: &[&[u8]], _: &mut ParseState) -> Result<(), String> {
        check_argument_count(directive, arguments.len())?;
        self.push(arguments.iter().map(|argument| argument.to_vec()).collect());
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let lines: Vec<Vec<u8>> = self.iter().map(|line| line.join(&b' ')).collect();
        String::from_utf8_lossy(&lines.join(&b'\n')).into_owned()
    }

    fn rewrite_action(&self, _default: &Self, _directive: &Directive) -> RewriteAction {
        RewriteAction::Keep
    }
}

fn check_argument_count(directive: &Directive, count: usize) -> Result<(), String> {
    match directive.kind {
        DirectiveKind::Repeated(least, most, _) if (least..=most).contains(&count) => Ok(()),
        _ => Err("Bad directive or wrong number of arguments".to_string()),
    }
}
