//! Handlers of the geo commands. Sorted sets store the coordinates as scores; see [`crate::store::geo`].

use crate::base::double::parse_double;
use crate::base::number::DecimalText;
use crate::commands::arguments::parse_integer;
use crate::commands::zset;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::keys::{self, KeyRef, KeyRefs};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::geo::{AreaShape, Coordinates, GeohashCell, Polygon, SearchArea};
use crate::store::zset::{ScoreRange, ZsetBuilder, ZsetRef};

fn parse_number(text: &[u8], error: &'static str) -> Result<f64, ReplyError> {
    parse_double(text).ok_or(ReplyError::new(error))
}

/// Parses a longitude and a latitude.
fn parse_coordinates(args: &[&[u8]]) -> Result<Coordinates, ReplyError> {
    let degrees = |text: &[u8]| parse_double(text).ok_or(ReplyError::NotAFloat);
    let place = Coordinates { longitude: degrees(args[0])?, latitude: degrees(args[1])? };
    place.validated().ok_or_else(|| {
        let Coordinates { longitude, latitude } = place;
        ReplyError::Text(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into())
    })
}

/// Returns the length of a unit in metres.
fn parse_unit(text: &[u8]) -> Result<f64, ReplyError> {
    let units: [(&[u8], f64); 4] = [(b"m", 1.0), (b"km", 1000.0), (b"ft", 0.3048), (b"mi", 1609.34)];
    let found = units.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name));
    found.map(|(_, metres)| metres).ok_or(ReplyError::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// Parses a radius and its unit. Returns the circle and the length of the unit in metres.
fn parse_circle(args: &[&[u8]]) -> Result<(AreaShape, f64), ReplyError> {
    let radius = parse_number(args[0], "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err(ReplyError::new("ERR radius cannot be negative"));
    }
    let unit_m = parse_unit(args[1])?;
    Ok((AreaShape::Circle { radius_m: radius * unit_m }, unit_m))
}

/// Parses a width, a height and their unit. Returns the rectangle and the length of the unit in metres.
fn parse_rectangle(args: &[&[u8]]) -> Result<(AreaShape, f64), ReplyError> {
    let width = parse_number(args[0], "ERR need numeric width")?;
    let height = parse_number(args[1], "ERR need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err(ReplyError::new("ERR height or width cannot be negative"));
    }
    let unit_m = parse_unit(args[2])?;
    Ok((AreaShape::Rectangle { width_m: width * unit_m, height_m: height * unit_m }, unit_m))
}

/// Parses the number of corners, and their coordinates.
fn parse_polygon(args: &[&[u8]]) -> Result<Polygon, ReplyError> {
    let count = parse_integer(args[0]).map_err(|_| ReplyError::new("ERR invalid number of vertices"))?;
    let (pairs, _) = args[1..].as_chunks::<2>();
    let pairs = usize::try_from(count).ok().filter(|count| *count >= 3).and_then(|count| pairs.get(..count));
    let pairs = pairs.ok_or(ReplyError::new("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"))?;
    pairs.iter().map(|pair| parse_coordinates(pair)).collect::<Result<_, _>>().map(Polygon)
}

/// Writes a distance with four decimal places. Rounds ties to even.
fn reply_distance(reply: &mut ReplyWriter<'_>, distance: f64) {
    let scaled = (distance * 10_000.0).round_ties_even() as u64;
    reply.bulk_text(&format!("{}.{:04}", scaled / 10_000, scaled % 10_000));
}

fn reply_coordinates(reply: &mut ReplyWriter<'_>, coordinates: Coordinates) {
    reply.array(2);
    reply.double(coordinates.longitude);
    reply.double(coordinates.latitude);
}

/// GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]
pub fn geoadd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let is_option = |text: &&&[u8]| [&b"NX"[..], b"XX", b"CH"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let options = args[2..].iter().take_while(is_option).count();
    let (head, rest) = args.split_at(2 + options);
    let given = |word: &[u8]| head[2..].iter().any(|option| option.eq_ignore_ascii_case(word));
    let (triples, left) = rest.as_chunks::<3>();
    if !left.is_empty() || given(b"NX") && given(b"XX") {
        return Err(ReplyError::Syntax);
    }
    let scores: Vec<DecimalText> = triples
        .iter()
        .map(|triple| parse_coordinates(triple).map(|place| DecimalText::new(place.score() as i64)))
        .collect::<Result<_, _>>()?;
    let mut added = head.to_vec();
    for (score, [_, _, member]) in scores.iter().zip(triples) {
        added.extend([score.as_bytes(), member]);
    }
    zset::zadd(cx, &added)
}

/// GEOPOS key [member [member ...]]
pub fn geopos(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_members(cx, args, |reply, place| match place {
        Some(place) => reply_coordinates(reply, place),
        None => reply.null_array(),
    })
}

/// GEOHASH key [member [member ...]]
pub fn geohash(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_members(cx, args, |reply, place| match place {
        Some(place) => reply.bulk(&place.geohash()),
        None => reply.null(),
    })
}

fn reply_members(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    write: impl Fn(&mut ReplyWriter<'_>, Option<Coordinates>),
) -> CommandResult {
    let set = cx.keyspace.read_collection(args[1], ValueType::Zset)?.map(ZsetRef::new);
    cx.reply.array(args.len() - 2);
    for member in &args[2..] {
        let score = set.and_then(|set| set.score(member));
        write(&mut cx.reply, score.map(Coordinates::from_score));
    }
    Ok(())
}

/// GEODIST key member1 member2 [M | KM | FT | MI]
pub fn geodist(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let unit_m = match args {
        [_, _, _, _] => 1.0,
        [_, _, _, _, name] => parse_unit(name)?,
        _ => return Err(ReplyError::Syntax),
    };
    let set = cx.keyspace.read_collection(args[1], ValueType::Zset)?.map(ZsetRef::new);
    let place = |member: &[u8]| set.and_then(|set| set.score(member)).map(Coordinates::from_score);
    match (place(args[2]), place(args[3])) {
        (Some(one), Some(other)) => reply_distance(&mut cx.reply, one.distance_m(other) / unit_m),
        _ => cx.reply.null(),
    }
    Ok(())
}

// ---- searches -----------------------------------------------------------------------------------------------------

#[derive(Clone, Copy, PartialEq, Eq)]
enum GeoSearchCommand {
    Radius,
    RadiusReadOnly,
    ByMember,
    ByMemberReadOnly,
    Search,
    SearchStore,
}

impl GeoSearchCommand {
    fn is_search(self) -> bool {
        matches!(self, GeoSearchCommand::Search | GeoSearchCommand::SearchStore)
    }

    fn may_store(self) -> bool {
        matches!(self, GeoSearchCommand::Radius | GeoSearchCommand::ByMember)
    }

    /// Returns the number of arguments before the options, including the command name, and the index of the source key.
    fn argument_positions(self) -> (usize, usize) {
        match self {
            GeoSearchCommand::Radius | GeoSearchCommand::RadiusReadOnly => (6, 1),
            GeoSearchCommand::ByMember | GeoSearchCommand::ByMemberReadOnly => (5, 1),
            GeoSearchCommand::Search => (2, 1),
            GeoSearchCommand::SearchStore => (3, 2),
        }
    }

    /// Returns the index of the destination key, if there is one. If STORE and STOREDIST are repeated, the last one
    /// counts.
    fn destination(self, args: &[&[u8]]) -> Option<usize> {
        if !self.may_store() {
            return (self == GeoSearchCommand::SearchStore).then_some(1);
        }
        let (mut at, mut destination) = (self.argument_positions().0, None);
        while at + 1 < args.len() {
            if [&b"STORE"[..], b"STOREDIST"].iter().any(|word| args[at].eq_ignore_ascii_case(word)) {
                destination = Some(at + 1);
                at += 1;
            }
            at += 1;
        }
        destination
    }
}

fn find_radius_keys(variant: GeoSearchCommand, args: &[&[u8]], out: &mut KeyRefs) {
    out.push(KeyRef { index: 1, flags: keys::RO | keys::ACCESS });
    let destination = variant.destination(args);
    out.extend(destination.map(|index| KeyRef { index: index as u32, flags: keys::OW | keys::UPDATE }));
}

/// Finds the keys of GEORADIUS.
pub fn find_georadius_keys(args: &[&[u8]], out: &mut KeyRefs) {
    find_radius_keys(GeoSearchCommand::Radius, args, out);
}

/// Finds the keys of GEORADIUSBYMEMBER.
pub fn find_georadiusbymember_keys(args: &[&[u8]], out: &mut KeyRefs) {
    find_radius_keys(GeoSearchCommand::ByMember, args, out);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum GeoOrder {
    Nearest,
    Farthest,
}

/// Parsed arguments of a search.
#[derive(Default)]
struct GeoQuery<'a> {
    /// `None` if the call names a member as the center, but the key does not exist.
    center: Option<Coordinates>,
    has_center: bool,
    shape: Option<(AreaShape, f64)>,
    /// Set by BYPOLYGON. The search then needs no center and no shape.
    polygon: Option<Polygon>,
    with_distance: bool,
    with_score: bool,
    with_coordinates: bool,
    order: Option<GeoOrder>,
    count: Option<usize>,
    any: bool,
    destination: Option<&'a [u8]>,
    store_distance: bool,
}

const MEMBER_NOT_FOUND: ReplyError = ReplyError::new("ERR could not decode requested zset member");

impl<'a> GeoQuery<'a> {
    fn parse(
        args: &[&'a [u8]],
        variant: GeoSearchCommand,
        set: Option<ZsetRef<'_>>,
    ) -> Result<GeoQuery<'a>, ReplyError> {
        let mut query = GeoQuery::default();
        match variant {
            GeoSearchCommand::Radius | GeoSearchCommand::RadiusReadOnly => {
                query.set_center(Some(parse_coordinates(&args[2..4])?));
                query.shape = Some(parse_circle(&args[4..6])?);
            }
            // If the key does not exist, the center and the radius are not parsed. Only the options are checked.
            GeoSearchCommand::ByMember | GeoSearchCommand::ByMemberReadOnly if set.is_some() => {
                query.set_center_member(args[2], set)?;
                query.shape = Some(parse_circle(&args[3..5])?);
            }
            GeoSearchCommand::ByMember | GeoSearchCommand::ByMemberReadOnly | GeoSearchCommand::Search => {}
            GeoSearchCommand::SearchStore => {}
        }
        query.destination = variant.destination(args).map(|at| args[at]);
        query.parse_options(&args[variant.argument_positions().0..], variant, set)?;
        query.check_options(args[0], variant)?;
        Ok(query)
    }

    fn set_center(&mut self, center: Option<Coordinates>) {
        (self.center, self.has_center) = (center, true);
    }

    fn set_center_member(&mut self, member: &[u8], set: Option<ZsetRef<'_>>) -> Result<(), ReplyError> {
        let score = set.map(|set| set.score(member).ok_or(MEMBER_NOT_FOUND)).transpose()?;
        self.set_center(score.map(Coordinates::from_score));
        Ok(())
    }

    fn parse_options(
        &mut self,
        mut options: &[&'a [u8]],
        variant: GeoSearchCommand,
        set: Option<ZsetRef<'_>>,
    ) -> Result<(), ReplyError> {
        let (mut from_member, mut from_place, mut by_radius, mut by_box) = (false, false, false, false);
        while let [option, rest @ ..] = options {
            let is = |word: &str| option.eq_ignore_ascii_case(word.as_bytes());
            let may_search = variant.is_search() && self.polygon.is_none();
            let searches = |word: &str, values: usize| may_search && is(word) && rest.len() >= values;
            let mut value_count = 0;
            if is("WITHDIST") {
                self.with_distance = true;
            } else if is("WITHHASH") {
                self.with_score = true;
            } else if is("WITHCOORD") {
                self.with_coordinates = true;
            } else if is("ANY") {
                self.any = true;
            } else if is("ASC") {
                self.order = Some(GeoOrder::Nearest);
            } else if is("DESC") {
                self.order = Some(GeoOrder::Farthest);
            } else if is("COUNT") && !rest.is_empty() {
                let count = usize::try_from(parse_integer(rest[0])?).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(ReplyError::new("ERR COUNT must be > 0"))?);
                value_count = 1;
            } else if (is("STORE") || is("STOREDIST")) && !rest.is_empty() && variant.may_store() {
                self.store_distance = is("STOREDIST");
                value_count = 1;
            } else if is("STOREDIST") && variant == GeoSearchCommand::SearchStore {
                self.store_distance = true;
            } else if searches("FROMMEMBER", 1) && !from_place {
                self.set_center_member(rest[0], set)?;
                (from_member, value_count) = (true, 1);
            } else if searches("FROMLONLAT", 2) && !from_member {
                self.set_center(Some(parse_coordinates(rest)?));
                (from_place, value_count) = (true, 2);
            } else if searches("BYRADIUS", 2) && !by_box {
                self.shape = Some(parse_circle(rest)?);
                (by_radius, value_count) = (true, 2);
            } else if searches("BYBOX", 3) && !by_radius {
                self.shape = Some(parse_rectangle(rest)?);
                (by_box, value_count) = (true, 3);
            } else if searches("BYPOLYGON", 2) && !self.has_center && self.shape.is_none() {
                value_count = 1 + 2 * self.polygon.insert(parse_polygon(rest)?).0.len();
            } else {
                return Err(ReplyError::Syntax);
            }
            options = &rest[value_count..];
        }
        Ok(())
    }

    /// Checks for options that are missing or cannot be combined.
    fn check_options(&self, name: &[u8], variant: GeoSearchCommand) -> Result<(), ReplyError> {
        if self.destination.is_some() && (self.with_distance || self.with_score || self.with_coordinates) {
            let what =
                if variant == GeoSearchCommand::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            let text = format!("ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options");
            return Err(ReplyError::Text(text.into()));
        }
        let needs_shape = variant.is_search() && self.polygon.is_none();
        if needs_shape && !self.has_center {
            let before = "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ";
            return Err(ReplyError::with_quoted_bytes(before, name, ""));
        }
        if needs_shape && self.shape.is_none() {
            return Err(ReplyError::with_quoted_bytes(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for ",
                name,
                "",
            ));
        }
        if self.any && self.count.is_none() {
            return Err(ReplyError::new("ERR the ANY argument requires COUNT argument"));
        }
        Ok(())
    }

    /// Returns the members in an area, sorted and limited as the options require. `cells` cover the area. `distance_m`
    /// returns `None` for a point outside it.
    fn search(
        &self,
        set: ZsetRef<'_>,
        cells: Vec<GeohashCell>,
        distance_m: impl Fn(Coordinates) -> Option<f64>,
    ) -> Vec<GeoResult> {
        let enough = self.count.filter(|_| self.any).unwrap_or(usize::MAX);
        let mut found = Vec::new();
        for cell in cells {
            let (from, to) = cell.score_range();
            for (member, score) in set.range(set.ranks_by_score(&ScoreRange::half_open(from, to)), false) {
                let coordinates = Coordinates::from_score(score);
                if let Some(distance_m) = distance_m(coordinates) {
                    found.push(GeoResult { member: member.to_vec(), score, coordinates, distance_m });
                    if found.len() >= enough {
                        break;
                    }
                }
            }
            if found.len() >= enough {
                break;
            }
        }
        // COUNT without ANY returns the nearest members.
        let nearest = self.count.filter(|_| !self.any).map(|_| GeoOrder::Nearest);
        match self.order.or(nearest) {
            Some(GeoOrder::Nearest) => found.sort_by(|one, other| one.distance_m.total_cmp(&other.distance_m)),
            Some(GeoOrder::Farthest) => found.sort_by(|one, other| other.distance_m.total_cmp(&one.distance_m)),
            None => {}
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        found
    }

    fn reply(&self, reply: &mut ReplyWriter<'_>, found: &[GeoResult], unit_m: f64) {
        let details = [self.with_distance, self.with_score, self.with_coordinates];
        let details = details.iter().filter(|given| **given).count();
        reply.array(found.len());
        for one in found {
            if details > 0 {
                reply.array(details + 1);
            }
            reply.bulk(&one.member);
            if self.with_distance {
                reply_distance(reply, one.distance_m / unit_m);
            }
            if self.with_score {
                reply.integer(one.score as i64);
            }
            if self.with_coordinates {
                reply_coordinates(reply, one.coordinates);
            }
        }
    }
}

struct GeoResult {
    member: Vec<u8>,
    score: f64,
    coordinates: Coordinates,
    distance_m: f64,
}

fn search(cx: &mut Cx<'_>, args: &[&[u8]], variant: GeoSearchCommand) -> CommandResult {
    let entry = cx.keyspace.read_collection(args[variant.argument_positions().1], ValueType::Zset)?;
    let set = entry.map(ZsetRef::new);
    let query = GeoQuery::parse(args, variant, set)?;
    let (mut found, mut unit_m) = (Vec::new(), 1.0);
    if let (Some(set), Some(center), Some((shape, unit))) = (set, query.center, query.shape) {
        let area = SearchArea { center, shape };
        found = query.search(set, area.covering_cells(), |point| area.distance_m(point));
        unit_m = unit;
    } else if let (Some(set), Some(polygon)) = (set, &query.polygon) {
        let center = polygon.center();
        let distance_m = |point| polygon.contains(point).then(|| center.distance_m(point));
        found = query.search(set, polygon.covering_cells(), distance_m);
    }
    let Some(destination) = query.destination else {
        query.reply(&mut cx.reply, &found, unit_m);
        return Ok(());
    };
    let mut builder = ZsetBuilder::default();
    for one in &found {
        let score = if query.store_distance { one.distance_m / unit_m } else { one.score };
        builder.add_new(score, &one.member);
    }
    let event = if variant == GeoSearchCommand::SearchStore { "geosearchstore" } else { "georadiusstore" };
    zset::store_zset(cx, &[args[0], destination], builder.finish(), event)
}

/// GEORADIUS key longitude latitude radius unit [options] [STORE key | STOREDIST key]
pub fn georadius(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::Radius)
}

/// GEORADIUS_RO key longitude latitude radius unit [options]
pub fn georadius_ro(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::RadiusReadOnly)
}

/// GEORADIUSBYMEMBER key member radius unit [options] [STORE key | STOREDIST key]
pub fn georadiusbymember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::ByMember)
}

/// GEORADIUSBYMEMBER_RO key member radius unit [options]
pub fn georadiusbymember_ro(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::ByMemberReadOnly)
}

/// GEOSEARCH key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius unit | BYBOX width height unit
/// [options]
pub fn geosearch(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::Search)
}

/// GEOSEARCHSTORE destination source, then the options of GEOSEARCH and [STOREDIST]
pub fn geosearchstore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    search(cx, args, GeoSearchCommand::SearchStore)
}
