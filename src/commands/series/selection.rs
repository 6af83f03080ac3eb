//! The commands that select series by their labels. `commands/search/series.rs` finds the series on all shards.

use cairn_search::{Decoder, Encoder};
use cairn_series::{
    Aggregator, BUCKETS_MAX, Direction, Error, Filter, Folded, Group, Groups, Labels, Member, Query, Rows, Sample,
    Series,
};

use super::labels::words_after_filter;
use super::options::{ReadOptions, ShownLabels, error};
use super::read::{
    REPLY_TOO_LARGE, SHORT_COST_MAX, limit_rows, memory_for_rows, write_all_labels, write_labels, write_newest,
    write_rows,
};
use super::wrong_arity;
use crate::commands::REPLY_BYTES_MAX;
use crate::commands::arguments::{is_word, words_after};
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// Estimate for the memory of results, for each byte that they have in the part of a shard.
const BYTES_PER_SENT_BYTE: usize = 3;
/// Estimate for the bytes around a key in a reply.
const KEY_FRAME_BYTES: usize = 16;

/// Returns false if the query may not allocate this many further bytes.
pub type Fits<'f> = &'f dyn Fn(usize) -> bool;

pub enum Failure {
    Error(ReplyError),
    NoMemory,
}

impl<E: Into<ReplyError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Error(error.into())
    }
}

fn require(fits: Fits<'_>, bytes: usize) -> Result<(), Failure> {
    if fits(bytes) { Ok(()) } else { Err(Failure::NoMemory) }
}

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
pub struct Part {
    /// Without GROUPBY, each key with the rest of its reply.
    replies: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    /// With GROUPBY, the groups and the number of rows that they have got.
    groups: Option<Groups>,
    member_row_count: usize,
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
                let conditions = words_after_filter(words).ok_or_else(|| wrong_arity(args))?;
                options = ReadOptions::parse(args, [b"-", b"+"], before(words, conditions), Direction::Forward)?;
                conditions
            }
            (Kind::Range | Kind::ReverseRange, [_, from, to, words @ ..]) => {
                let direction = if kind == Kind::Range { Direction::Forward } else { Direction::Reverse };
                let rest = words_after_filter(words);
                let option_words = rest.map_or(words, |rest| before(words, rest));
                options = ReadOptions::parse(args, [from, to], option_words, direction)?;
                let rest = rest.ok_or_else(|| error("missing FILTER argument"))?;
                let is_label =
                    matches!(options.labels, ShownLabels::Selected(names) if words_after(names, "GROUPBY").is_some());
                if !is_label && words_after(option_words, "GROUPBY").is_some() {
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
        part.member_row_count > SHORT_COST_MAX as usize
    }

    pub fn new_part(&self) -> Part {
        let groups = |(_, reducer)| Groups::new(reducer, &self.options.query).expect("the parser has checked it");
        Part { replies: Vec::new(), bytes: 0, groups: self.grouping.map(groups), member_row_count: 0, bucket_count: 0 }
    }

    pub fn add(
        &self,
        part: &mut Part,
        key: &[u8],
        series: &Series,
        latest: Option<Sample>,
        fits: Fits<'_>,
    ) -> Result<(), Failure> {
        let (query, labels) = (&self.options.query, &series.settings().labels);
        part.bucket_count = part.bucket_count.saturating_add(series.bucket_count(&self.work, latest));
        if part.bucket_count > BUCKETS_MAX {
            return Err(Error::TooManyBuckets.into());
        }
        let has_rows = matches!(self.kind, Kind::Range | Kind::ReverseRange);
        let row_bound = if has_rows { series.row_bound(&self.work, latest) } else { 0 };
        if let Some(((name, _), groups)) = self.grouping.zip(part.groups.as_mut()) {
            let Some(value) = labels.get(name) else { return Ok(()) };
            require(fits, groups.bytes_to_add(value, row_bound))?;
            let rows = series.range_for_group(query, latest)?;
            part.member_row_count += rows.len();
            return Ok(groups.add(Member { key: key.to_vec(), label_value: value.to_vec(), rows })?);
        }
        require(fits, memory_for_rows(row_bound, query))?;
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
        if bytes.capacity() > 2 * bytes.len() {
            bytes.shrink_to_fit();
        }
        part.bytes += key.len() + bytes.len();
        part.replies.push((key.to_vec(), bytes));
        if part.bytes > self.bytes_max { Err(REPLY_TOO_LARGE.into()) } else { Ok(()) }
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

    pub fn write(&self, mut part: Part, fits: Fits<'_>, reply: &mut ReplyWriter<'_>) -> Result<(), Failure> {
        if let Some(((name, reducer), groups)) = self.grouping.zip(part.groups) {
            let (step_bytes, start) = (groups.bytes_to_finish(), reply.len());
            let mut groups = groups.finish();
            self.write_count(reply, groups.len());
            while groups.len() > 0 {
                require(fits, step_bytes)?;
                let group = groups.next().expect("a group is left");
                require(fits, memory_for_rows(group.rows.len(), &self.work))?;
                self.write_group(reply, &group, name, reducer);
                let room = self.bytes_max.checked_sub(reply.len() - start).ok_or(REPLY_TOO_LARGE)?;
                write_rows(reply, &group.rows, room)?;
            }
            return Ok(());
        } else if part.bytes > self.bytes_max {
            return Err(REPLY_TOO_LARGE.into());
        }
        require(fits, part.bytes + KEY_FRAME_BYTES * part.replies.len())?;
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

    /// Joins the results of [`Part::encode`] of all shards.
    pub fn join(&self, messages: &[Vec<u8>], fits: Fits<'_>) -> Result<Part, Failure> {
        let (mut part, mut members) = (self.new_part(), Vec::new());
        for message in messages {
            require(fits, message.len() * if part.groups.is_some() { BYTES_PER_SENT_BYTE } else { 1 })?;
            let folded = Decoder::read_all(message, |decoder| {
                part.replies.extend(decoder.list::<_, Vec<_>>(|decoder| text(decoder).zip(text(decoder)))?);
                members.extend(decoder.list::<_, Vec<_>>(decode_member)?);
                let folded = std::iter::from_fn(|| (!decoder.is_at_end()).then(|| decode_folded(decoder)));
                folded.collect::<Option<Vec<_>>>()
            });
            for folded in folded.ok_or(DAMAGED_MESSAGE)? {
                part.member_row_count += folded.rows.len();
                part.groups.as_mut().ok_or(DAMAGED_MESSAGE)?.merge(folded).map_err(|_| DAMAGED_MESSAGE)?;
            }
        }
        part.bytes = part.replies.iter().map(|(key, bytes)| key.len() + bytes.len()).sum();
        members.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        for member in members {
            let groups = part.groups.as_mut().ok_or(DAMAGED_MESSAGE)?;
            require(fits, groups.bytes_to_add(&member.label_value, member.rows.len()))?;
            part.member_row_count += member.rows.len();
            groups.add(member).map_err(|_| DAMAGED_MESSAGE)?;
        }
        Ok(part)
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
    /// Encodes a list of replies, a list of members, and then each folded group.
    pub fn encode(self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.list(self.replies, |encoder, (key, bytes)| [key, bytes].iter().for_each(|it| encoder.bytes(it)));
        let (folded, members): (Vec<_>, Vec<_>) = self.groups.into_iter().flat_map(Groups::into_parts).unzip();
        encoder.list(members.into_iter().flatten(), |encoder, Member { key, label_value, rows }| {
            [key, label_value].iter().for_each(|it| encoder.bytes(it));
            encoder.list(rows.iter(), |encoder, (timestamp, values)| {
                encoder.number(timestamp);
                encoder.float(values[0]);
            });
        });
        folded.into_iter().flatten().for_each(|folded| encode_folded(&mut encoder, folded));
        encoder.finish()
    }
}

fn text(decoder: &mut Decoder<'_>) -> Option<Vec<u8>> {
    decoder.bytes().map(<[u8]>::to_vec)
}

fn decode_member(decoder: &mut Decoder<'_>) -> Option<Member> {
    let (key, label_value) = (text(decoder)?, text(decoder)?);
    let (timestamps, values) = decoder.list(|decoder| decoder.number().zip(decoder.float()))?;
    Some(Member { key, label_value, rows: Rows::from_columns(1, timestamps, values).ok()? })
}

fn encode_folded(encoder: &mut Encoder, Folded { label_value, keys, rows }: Folded) {
    encoder.bytes(&label_value);
    encoder.list(keys, |encoder, key| encoder.bytes(&key));
    encoder.list(rows, |encoder, (timestamp, numbers)| {
        encoder.number(timestamp);
        numbers.into_iter().for_each(|number| encoder.float(number));
    });
}

fn decode_folded(decoder: &mut Decoder<'_>) -> Option<Folded> {
    let row = |it: &mut Decoder<'_>| Some((it.number()?, [it.float()?, it.float()?, it.float()?, it.float()?]));
    Some(Folded { label_value: text(decoder)?, keys: decoder.list(text)?, rows: decoder.list(row)? })
}
