//! The commands that select series by their labels. `commands/search/series.rs` finds the series on all shards.

use cairn_search::{Decoder, Encoder};
use cairn_series::{
    Aggregator, BUCKETS_MAX, Direction, Error, Filter, Group, Labels, Member, Query, Rows, Sample, Series, group,
};

use super::options::{ReadOptions, ShownLabels, error};
use super::read::{
    REPLY_TOO_LARGE, SHORT_COST_MAX, limit_rows, write_all_labels, write_labels, write_newest, write_rows,
};
use super::wrong_arity;
use crate::commands::REPLY_BYTES_MAX;
use crate::commands::arguments::{is_word, words_after};
use crate::execution::CommandResult;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// The memory of one row of a group's member.
const MEMBER_ROW_BYTES: usize = 16;

/// Other nodes get the number of a variant. So add new variants at the end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Range,
    ReverseRange,
    Newest,
    Keys,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Range, Kind::ReverseRange, Kind::Newest, Kind::Keys];
}

pub struct Selection<'a> {
    pub kind: Kind,
    pub filter: Filter,
    options: ReadOptions<'a>,
    /// The query that runs on each series, for estimates.
    work: Query,
    /// The label of GROUPBY, and its reducer.
    grouping: Option<(&'a [u8], Aggregator)>,
    protocol: Protocol,
    bytes_max: usize,
}

/// The results of some series.
#[derive(Default)]
pub struct Part {
    /// Without GROUPBY, each key with the rest of its reply.
    replies: Vec<(Vec<u8>, Vec<u8>)>,
    members: Vec<Member>,
    bytes: usize,
    bucket_count: u64,
}

impl<'a> Selection<'a> {
    /// `args` is the whole command.
    pub fn parse(kind: Kind, args: &'a [&'a [u8]], protocol: Protocol, bytes_max: usize) -> Result<Self, ReplyError> {
        let (mut options, mut grouping) = (ReadOptions::default(), None);
        let before = |words: &'a [&'a [u8]], after: &[&[u8]]| &words[..words.len() - after.len() - 1];
        let conditions = match (kind, args) {
            (Kind::Keys, [_, conditions @ ..]) => conditions,
            (Kind::Newest, [_, words @ ..]) => {
                let conditions = words_after(words, "FILTER").ok_or_else(|| wrong_arity(args))?;
                options = ReadOptions::parse(args, [b"-", b"+"], before(words, conditions), Direction::Forward)?;
                conditions
            }
            (Kind::Range | Kind::ReverseRange, [_, from, to, words @ ..]) => {
                let direction = if kind == Kind::Range { Direction::Forward } else { Direction::Reverse };
                let rest = words_after(words, "FILTER");
                let option_words = rest.map_or(words, |rest| before(words, rest));
                options = ReadOptions::parse(args, [from, to], option_words, direction)?;
                let rest = rest.ok_or_else(|| error("missing FILTER argument"))?;
                if words_after(option_words, "GROUPBY").is_some() {
                    return Err(error("GROUPBY should always come after filter"));
                }
                let group_words = words_after(rest, "GROUPBY");
                grouping = group_words.map(|words| parse_grouping(args, words, &options)).transpose()?;
                match group_words.map_or(rest, |words| before(rest, words)) {
                    [] => return Err(error("missing labels for filter argument")),
                    conditions => conditions,
                }
            }
            _ => return Err(wrong_arity(args)),
        };
        let filter = match Filter::parse(conditions.iter().copied()) {
            Err(Error::Invalid) => return Err(error("failed parsing labels")),
            filter => filter?,
        };
        let bytes_max = bytes_max.min(REPLY_BYTES_MAX);
        limit_rows(&mut options.query, if grouping.is_some() { REPLY_BYTES_MAX } else { bytes_max });
        let work = if grouping.is_some() { options.query.for_member().into_owned() } else { options.query.clone() };
        Ok(Selection { kind, filter, options, work, grouping, protocol, bytes_max })
    }

    /// Returns true if the results need the open bucket of the rule that writes to a series.
    pub fn needs_latest(&self) -> bool {
        self.options.is_latest
    }

    /// Returns true if [`Selection::add`] may run while the slot of the series is locked.
    pub fn is_short(&self, series: &Series, latest: Option<Sample>) -> bool {
        matches!(self.kind, Kind::Newest | Kind::Keys) || series.cost(&self.work, latest) <= SHORT_COST_MAX
    }

    /// Returns true if [`Selection::write`] takes long.
    pub fn is_large(&self, part: &Part) -> bool {
        !part.members.is_empty() && part.bytes > SHORT_COST_MAX as usize * MEMBER_ROW_BYTES
    }

    pub fn add(&self, part: &mut Part, key: &[u8], series: &Series, latest: Option<Sample>) -> CommandResult {
        let (query, labels) = (&self.options.query, &series.settings().labels);
        part.bucket_count = part.bucket_count.saturating_add(series.bucket_count(&self.work, latest));
        if part.bucket_count > BUCKETS_MAX {
            return Err(Error::TooManyBuckets.into());
        }
        if let Some((name, _)) = self.grouping {
            let Some(value) = labels.get(name) else { return Ok(()) };
            let rows = series.range_for_group(query, latest)?;
            part.bytes += key.len() + rows.len() * MEMBER_ROW_BYTES;
            part.members.push(Member { key: key.to_vec(), label_value: value.to_vec(), rows });
            return if part.bytes > REPLY_BYTES_MAX { Err(REPLY_TOO_LARGE) } else { Ok(()) };
        }
        // Most series have about as many rows as the previous one.
        let previous_bytes = part.replies.last().map_or(0, |(_, bytes)| bytes.len());
        let mut bytes = Vec::with_capacity(previous_bytes + previous_bytes / 4);
        let reply = &mut ReplyWriter::new(&mut bytes, self.protocol);
        match self.kind {
            Kind::Keys => {}
            Kind::Newest => {
                self.write_labels(reply, labels);
                write_newest(reply, series, latest);
            }
            Kind::Range | Kind::ReverseRange => {
                self.write_labels(reply, labels);
                let aggregators = query.aggregation.iter().flat_map(|aggregation| &aggregation.aggregators);
                self.write_list(reply, "aggregators", &aggregators.map(|it| it.name()).collect::<Vec<_>>());
                write_rows(reply, &series.range(query, latest)?, self.bytes_max.saturating_sub(part.bytes))?;
            }
        }
        part.bytes += key.len() + bytes.len();
        part.replies.push((key.to_vec(), bytes));
        if part.bytes > self.bytes_max { Err(REPLY_TOO_LARGE) } else { Ok(()) }
    }

    fn write_labels(&self, reply: &mut ReplyWriter<'_>, labels: &Labels) {
        match self.options.labels {
            ShownLabels::None => write_labels(reply, std::iter::empty()),
            ShownLabels::All => write_all_labels(reply, labels),
            ShownLabels::Selected(names) => write_labels(reply, names.iter().map(|name| (*name, labels.get(name)))),
        }
    }

    /// Only RESP3 has these lists.
    fn write_list(&self, reply: &mut ReplyWriter<'_>, name: &str, items: &[impl AsRef<[u8]>]) {
        if self.protocol == Protocol::Resp3 {
            reply.map(1);
            reply.bulk_text(name);
            reply.array(items.len());
            items.iter().for_each(|item| reply.bulk(item.as_ref()));
        }
    }

    /// Writes the start of the result for one name. RESP3 has `resp3_count` elements after the name.
    fn write_name(&self, reply: &mut ReplyWriter<'_>, name: &[u8], resp3_count: usize) {
        if self.protocol == Protocol::Resp2 {
            reply.array(3);
        }
        reply.bulk(name);
        if self.protocol == Protocol::Resp3 {
            reply.array(resp3_count);
        }
    }

    fn write_count(&self, reply: &mut ReplyWriter<'_>, count: usize) {
        if self.protocol == Protocol::Resp3 { reply.map(count) } else { reply.array(count) }
    }

    pub fn write(&self, mut part: Part, reply: &mut ReplyWriter<'_>) -> CommandResult {
        if let Some((name, reducer)) = self.grouping {
            let (groups, start) = (group(part.members, reducer, &self.options.query)?, reply.len());
            self.write_count(reply, groups.len());
            return groups.iter().try_for_each(|group| {
                self.write_group(reply, group, name, reducer);
                let room = self.bytes_max.checked_sub(reply.len() - start).ok_or(REPLY_TOO_LARGE)?;
                write_rows(reply, &group.rows, room)
            });
        } else if part.replies.iter().map(|(key, bytes)| key.len() + bytes.len()).sum::<usize>() > self.bytes_max {
            return Err(REPLY_TOO_LARGE);
        }
        part.replies.sort_by(|one, other| one.0.cmp(&other.0));
        if self.kind == Kind::Keys {
            reply.set(part.replies.len());
            part.replies.iter().for_each(|(key, _)| reply.bulk(key));
            return Ok(());
        }
        self.write_count(reply, part.replies.len());
        for (key, bytes) in &part.replies {
            self.write_name(reply, key, if self.kind == Kind::Newest { 2 } else { 3 });
            reply.raw(bytes);
        }
        Ok(())
    }

    /// Writes all but the rows.
    fn write_group(&self, reply: &mut ReplyWriter<'_>, group: &Group, name: &[u8], reducer: Aggregator) {
        self.write_name(reply, &[name, b"=", &group.label_value].concat(), 4);
        let sources = group.keys.join(&b',');
        let labels =
            [(name, &group.label_value[..]), (b"__reducer__", reducer.name().as_bytes()), (b"__source__", &sources)];
        let value_of = |name: &[u8]| labels.iter().find(|label| label.0 == name).map(|label| label.1);
        let names = match self.options.labels {
            ShownLabels::None => &[],
            ShownLabels::All => &labels.map(|label| label.0)[..if self.protocol == Protocol::Resp3 { 1 } else { 3 }],
            ShownLabels::Selected(names) => names,
        };
        write_labels(reply, names.iter().map(|name| (*name, value_of(name))));
        self.write_list(reply, "reducers", &[reducer.name()]);
        self.write_list(reply, "sources", &group.keys);
    }
}

/// `words` follow GROUPBY.
fn parse_grouping<'a>(
    args: &[&[u8]],
    words: &[&'a [u8]],
    options: &ReadOptions<'_>,
) -> Result<(&'a [u8], Aggregator), ReplyError> {
    let (name, reducer) = match *words {
        [name, word, reducer] if is_word(word, "REDUCE") => (name, reducer),
        _ => return Err(wrong_arity(args)),
    };
    let reducer =
        Aggregator::from_name(reducer).filter(|it| it.is_reducer()).ok_or_else(|| error("Invalid reducer type"))?;
    if options.query.aggregation.as_ref().is_some_and(|aggregation| aggregation.aggregators.len() > 1) {
        return Err(error("GROUPBY is not allowed when multiple aggregators are specified"));
    }
    Ok((name, reducer))
}

impl Part {
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.list(&self.replies, |encoder, (key, bytes)| [key, bytes].iter().for_each(|it| encoder.bytes(it)));
        encoder.list(&self.members, |encoder, Member { key, label_value, rows }| {
            [key, label_value].iter().for_each(|it| encoder.bytes(it));
            encoder.list(rows.iter(), |encoder, (timestamp, values)| {
                encoder.number(timestamp);
                encoder.float(values[0]);
            });
        });
        encoder.finish()
    }

    /// Returns `None` if a message is damaged.
    pub fn join(messages: &[Vec<u8>]) -> Option<Part> {
        let (mut part, text) = (Part::default(), |decoder: &mut Decoder<'_>| decoder.bytes().map(<[u8]>::to_vec));
        let member = |decoder: &mut Decoder<'_>| {
            let (key, label_value) = (text(decoder)?, text(decoder)?);
            let (timestamps, values) = decoder.list(|decoder| decoder.number().zip(decoder.float()))?;
            Some(Member { key, label_value, rows: Rows::from_columns(1, timestamps, values).ok()? })
        };
        for message in messages {
            Decoder::read_all(message, |decoder| {
                part.replies.extend(decoder.list::<_, Vec<_>>(|decoder| text(decoder).zip(text(decoder)))?);
                part.members.extend(decoder.list::<_, Vec<_>>(member)?);
                Some(())
            })?;
            part.bytes += message.len();
        }
        Some(part)
    }
}
