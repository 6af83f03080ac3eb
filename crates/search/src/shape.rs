//! Points and polygons for GEOSHAPE fields, and the relations between them.
//!
//! ```text
//! stored shape  its bounds: west, south, east and north, and then the corners of a polygon, ring by ring. NaN is
//!               between two rings. Each number is a float with 8 bytes
//! ```
//! On the sphere, an edge is the shortest way between its ends. It is replaced by many short straight edges, so the same
//! comparisons work for both kinds of coordinates.

mod outline;

use geo::coordinate_position::{CoordPos, CoordinatePosition};
use geo::{BoundingRect, Coord, Geometry, Haversine, InterpolatePoint, LineString, Point, Polygon, Rect};
use geo::{CoordsIter, Intersects, Relate, Translate};
use wkt::TryFromWkt;

use self::outline::{Contact, Outline};
use crate::error::QueryError;
use crate::meter::Meter;

const CORNERS_MAX: usize = 500_000;
const HOLES_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 32 << 20;
/// Limit for the corners after the edges on the sphere were divided.
const DIVIDED_CORNERS_MAX: usize = 1_000_000;
/// The longest straight edge on the sphere, in degrees. Its middle is a few meters away from the true edge.
const EDGE_DEGREES_MAX: f64 = 0.1;
/// A very long edge gets longer parts, because a comparison of shapes cannot stop in the middle.
const PARTS_PER_EDGE_MAX: f64 = 128.0;
/// Larger coordinates could overflow when two shapes are compared.
const COORDINATE_MAX: f64 = 1e100;
const FULL_TURN: f64 = 360.0;
const BOUNDS_BYTES: usize = 4 * size_of::<f64>();
/// The work to read a corner of a stored shape, in the unit of [`Meter`].
const CORNER_WORK: usize = 16;
/// The work for each corner when two polygons that touch are compared.
const TOUCHING_CORNER_WORK: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coordinates {
    Flat,
    /// Longitude and latitude.
    Spherical,
}

impl Coordinates {
    pub fn name(self) -> &'static str {
        match self {
            Coordinates::Flat => "FLAT",
            Coordinates::Spherical => "SPHERICAL",
        }
    }
}

/// The required relation between the shape of a document and the shape of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Within,
    Contains,
    Intersects,
    Disjoint,
}

impl Relation {
    pub fn parse(name: &[u8]) -> Option<Relation> {
        match &name.to_ascii_uppercase()[..] {
            b"WITHIN" => Some(Relation::Within),
            b"CONTAINS" => Some(Relation::Contains),
            b"INTERSECTS" => Some(Relation::Intersects),
            b"DISJOINT" => Some(Relation::Disjoint),
            _ => None,
        }
    }
}

/// A point or a polygon. On the sphere, the longitudes of a polygon can go beyond 180 degrees.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The shape before its edges were divided.
    given: Geometry,
    form: Form,
    bounds: Rect,
    coordinates: Coordinates,
}

/// A shape with straight edges.
#[derive(Clone, Debug)]
enum Form {
    Point(Coord),
    Area(Polygon, Outline),
}

impl Shape {
    /// What [`Shape::parse`] accepts, for error messages.
    pub const EXPECTED: &str =
        "a POINT, or a POLYGON with at most 500000 corners and 10000 holes whose edges do not cross";

    pub fn parse(text: &[u8], coordinates: Coordinates) -> Option<Shape> {
        // Other kinds of shapes can be nested without a limit.
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX)?.trim_ascii();
        let is_known = |kind: &str| text.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind));
        let mut given: Geometry =
            (is_known("POINT") || is_known("POLYGON")).then(|| Geometry::try_from_wkt_str(text))?.ok()?;
        let [x_max, y_max] = if coordinates == Coordinates::Flat { [COORDINATE_MAX; 2] } else { [180.0, 90.0] };
        if given.coords_count() > CORNERS_MAX
            || !given.coords_iter().all(|it| it.x.abs() <= x_max && it.y.abs() <= y_max)
        {
            return None;
        }
        let (form, bounds) = match &mut given {
            Geometry::Point(point) => (Form::Point(point.0), point.bounding_rect()),
            Geometry::Polygon(polygon) if polygon.interiors().len() <= HOLES_MAX => {
                if coordinates == Coordinates::Spherical {
                    *polygon = without_jumps(polygon)?;
                }
                let outline = Outline::new(polygon).filter(Outline::is_valid)?;
                let straight = with_straight_edges(polygon.clone(), coordinates)?;
                let outline = if straight == *polygon { outline } else { Outline::new(&straight)? };
                let bounds = straight.bounding_rect()?;
                (Form::Area(straight, outline), bounds)
            }
            _ => return None,
        };
        Some(Shape { given, form, bounds, coordinates })
    }

    /// Returns the bytes that an index keeps.
    pub fn stored_form(&self) -> Vec<u8> {
        let mut corners = vec![self.bounds.min(), self.bounds.max()];
        if let Geometry::Polygon(polygon) = &self.given {
            corners.extend(polygon.exterior());
            for hole in polygon.interiors() {
                corners.push(Coord { x: f64::NAN, y: f64::NAN });
                corners.extend(hole);
            }
        }
        corners.iter().flat_map(|corner| [corner.x, corner.y]).flat_map(f64::to_le_bytes).collect()
    }

    /// Returns true if a stored shape has this relation to `self`.
    pub fn is_related(&self, stored: &[u8], relation: Relation, meter: &Meter<'_>) -> Result<bool, QueryError> {
        if relation == Relation::Disjoint {
            return Ok(!self.is_related(stored, Relation::Intersects, meter)?);
        }
        let (bounds, rings) = stored.split_at(BOUNDS_BYTES);
        let bound = |index: usize| f64::from_le_bytes(bounds.as_chunks().0[index]);
        let turns: &[f64] = if self.coordinates == Coordinates::Flat { &[0.0] } else { &[0.0, -FULL_TURN, FULL_TURN] };
        for &turn in turns {
            let bounds = Rect::new((bound(0) + turn, bound(1)), (bound(2) + turn, bound(3)));
            if !self.bounds.intersects(&bounds) {
                continue;
            }
            let is_related = if rings.is_empty() {
                self.is_point_related(bounds.min(), relation, meter)?
            } else {
                let mut polygon =
                    with_straight_edges(read_polygon(rings), self.coordinates).expect("it was parsed before");
                meter.spend(CORNER_WORK * polygon.coords_count())?;
                polygon.translate_mut(turn, 0.0);
                self.is_polygon_related(&polygon, relation, meter)?
            };
            if is_related {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_point_related(&self, point: Coord, relation: Relation, meter: &Meter<'_>) -> Result<bool, QueryError> {
        let outline = match &self.form {
            Form::Point(own) => return Ok(*own == point),
            Form::Area(..) if relation == Relation::Contains => return Ok(false),
            Form::Area(_, outline) => outline,
        };
        Ok(is_match(outline.position(point, &mut |steps| meter.spend(steps))?, relation))
    }

    fn is_polygon_related(&self, polygon: &Polygon, relation: Relation, meter: &Meter<'_>) -> Result<bool, QueryError> {
        let (own_polygon, own) = match &self.form {
            Form::Point(own) => {
                return Ok(relation != Relation::Within && is_match(polygon.coordinate_position(own), relation));
            }
            Form::Area(own_polygon, own) => (own_polygon, own),
        };
        // A turn can round the corners of a tiny ring to one point.
        let Some(other) = Outline::new(polygon) else {
            return self.is_point_related(polygon.exterior()[0], relation, meter);
        };
        // Returns true if one of the first `count` rings of a polygon is inside another polygon. They must not meet.
        let has_ring_in = |one: &Outline, count: usize, another: &Outline| -> Result<bool, QueryError> {
            for corner in one.ring_corners().take(count) {
                if another.position(corner, &mut |steps| meter.spend(steps))? == CoordPos::Inside {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let is_within = |inner: &Outline, outer: &Outline| {
            Ok(has_ring_in(inner, 1, outer)? && !has_ring_in(outer, usize::MAX, inner)?)
        };
        match (own.contact(&other, &mut |steps| meter.spend(steps))?, relation) {
            (_, Relation::Disjoint) => unreachable!("it is the opposite of another relation"),
            (Contact::None, Relation::Intersects) => Ok(has_ring_in(&other, 1, own)? || has_ring_in(own, 1, &other)?),
            (Contact::None, Relation::Within) => is_within(&other, own),
            (Contact::None, Relation::Contains) => is_within(own, &other),
            (Contact::Touch | Contact::Cross, Relation::Intersects) => Ok(true),
            (Contact::Cross, Relation::Within | Relation::Contains) => Ok(false),
            (Contact::Touch, Relation::Within | Relation::Contains) => {
                meter.spend(TOUCHING_CORNER_WORK * (polygon.coords_count() + own_polygon.coords_count()))?;
                let matrix = polygon.relate(own_polygon);
                Ok(if relation == Relation::Within { matrix.is_within() } else { matrix.is_contains() })
            }
        }
    }
}

/// Returns true if a point at this position of a polygon satisfies the relation. An edge is not inside.
fn is_match(position: CoordPos, relation: Relation) -> bool {
    position == CoordPos::Inside || position == CoordPos::OnBoundary && relation == Relation::Intersects
}

/// Reads the rings of a stored shape.
fn read_polygon(stored: &[u8]) -> Polygon {
    let pairs = stored.as_chunks().0.as_chunks().0;
    let corner = |&[x, y]: &[[u8; 8]; 2]| Coord { x: f64::from_le_bytes(x), y: f64::from_le_bytes(y) };
    let mut rings = pairs.split(|pair| corner(pair).x.is_nan()).map(|ring| ring.iter().map(corner).collect());
    Polygon::new(rings.next().expect("a split has a part"), rings.collect())
}

/// Returns the corner with a multiple of 360 degrees added, so that its longitude is nearest to `longitude`.
fn near(corner: Coord, longitude: f64) -> Coord {
    let turns = ((longitude - corner.x) / FULL_TURN).round_ties_even();
    Coord { x: corner.x + turns * FULL_TURN, ..corner }
}

/// Removes the jumps of longitudes at 180 degrees. Returns `None` for a polygon around a pole.
fn without_jumps(polygon: &Polygon) -> Option<Polygon> {
    let convert = |ring: &LineString, mut longitude: f64| {
        let corners = ring.coords().map(|corner| {
            let moved = near(*corner, longitude);
            longitude = moved.x;
            moved
        });
        Some(corners.collect::<LineString>()).filter(LineString::is_closed)
    };
    let outer = convert(polygon.exterior(), 0.0)?;
    let middle = outer.bounding_rect()?.center().x;
    let holes = polygon.interiors().iter().map(|hole| convert(hole, middle)).collect::<Option<_>>()?;
    Some(Polygon::new(outer, holes))
}

/// On the sphere, divides each edge along its great circle. Returns `None` if that gives too many corners.
fn with_straight_edges(polygon: Polygon, coordinates: Coordinates) -> Option<Polygon> {
    if coordinates == Coordinates::Flat {
        return Some(polygon);
    }
    let mut room = DIVIDED_CORNERS_MAX;
    let mut convert = |ring: &LineString| {
        let mut corners = Vec::new();
        for edge in ring.lines() {
            // Begin in the west, so that both directions of an edge give the same corners.
            let is_eastward = edge.dx() > 0.0;
            let (west, east) = if is_eastward { (edge.start, edge.end) } else { (edge.end, edge.start) };
            let is_straight = edge.dx() == 0.0 || (west.y, east.y) == (0.0, 0.0);
            let count = if is_straight {
                1
            } else {
                (edge.dx().hypot(edge.dy()) / EDGE_DEGREES_MAX).ceil().min(PARTS_PER_EDGE_MAX) as usize
            };
            room = room.checked_sub(count)?;
            corners.push(edge.start);
            corners.extend((1..count).map(|step| {
                let share = if is_eastward { step } else { count - step } as f64 / count as f64;
                near(Haversine.point_at_ratio_between(Point(west), Point(east), share).0, west.x)
            }));
        }
        corners.iter().all(|corner| corner.x.is_finite() && corner.y.is_finite()).then_some(LineString(corners))
    };
    Some(Polygon::new(convert(polygon.exterior())?, polygon.interiors().iter().map(convert).collect::<Option<_>>()?))
}
