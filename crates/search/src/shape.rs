//! Points and polygons for GEOSHAPE fields, and the relations between them.
//!
//! ```text
//! stored shape  its bounds: west, south, east and north, each as a float with 8 bytes; its well-known text (WKT)
//! ```
//! On the sphere, an edge is the shortest way between its ends. It is replaced by many short straight edges, so the same
//! comparisons work for both kinds of coordinates.

use geo::{BoundingRect, Coord, Geometry, Haversine, InterpolatePoint, LineString, Point, Polygon, Rect};
use geo::{CoordsIter, Intersects, Relate, Translate, Validation};
use wkt::TryFromWkt;

use crate::error::QueryError;
use crate::meter::Meter;

/// The time to check a polygon grows with the square of its corners.
const CORNERS_MAX: usize = 2000;
/// The check also compares each pair of holes.
const HOLES_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 128 << 10;
/// Limit for the corners after the edges on the sphere were divided.
const DIVIDED_CORNERS_MAX: usize = 8000;
/// The longest straight edge on the sphere, in degrees. Its middle is a few meters away from the true edge.
const EDGE_DEGREES_MAX: f64 = 0.1;
/// A very long edge gets longer parts, because a comparison of shapes cannot stop in the middle.
const PARTS_PER_EDGE_MAX: f64 = 128.0;
/// Larger coordinates could overflow when two shapes are compared.
const COORDINATE_MAX: f64 = 1e100;
const FULL_TURN: f64 = 360.0;
const BOUNDS_BYTES: usize = 4 * size_of::<f64>();
/// The work for each corner when two shapes are compared, in the unit of [`Meter`].
const CORNER_WORK: usize = 256;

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
    geometry: Geometry,
    bounds: Rect,
    coordinates: Coordinates,
}

impl Shape {
    /// What [`Shape::parse`] accepts, for error messages.
    pub const EXPECTED: &str = "a POINT, or a POLYGON with at most 2000 corners and 100 holes whose edges do not cross";

    pub fn parse(text: &[u8], coordinates: Coordinates) -> Option<Shape> {
        Shape::read(text, coordinates, Geometry::is_valid)
    }

    fn read(text: &[u8], coordinates: Coordinates, is_valid: fn(&Geometry) -> bool) -> Option<Shape> {
        // Other kinds of shapes can be nested without a limit.
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX)?.trim_ascii();
        let is_known = |kind: &str| text.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind));
        let mut geometry: Geometry =
            (is_known("POINT") || is_known("POLYGON")).then(|| Geometry::try_from_wkt_str(text))?.ok()?;
        let [x_max, y_max] = if coordinates == Coordinates::Flat { [COORDINATE_MAX; 2] } else { [180.0, 90.0] };
        if geometry.coords_count() > CORNERS_MAX
            || matches!(&geometry, Geometry::Polygon(polygon) if polygon.interiors().len() > HOLES_MAX)
            || !geometry.coords_iter().all(|it| it.x.abs() <= x_max && it.y.abs() <= y_max)
        {
            return None;
        }
        if let (Geometry::Polygon(polygon), Coordinates::Spherical) = (&mut geometry, coordinates) {
            *polygon = without_jumps(polygon)?;
        }
        if !is_valid(&geometry) {
            return None;
        }
        if let (Geometry::Polygon(polygon), Coordinates::Spherical) = (&mut geometry, coordinates) {
            *polygon = with_short_edges(polygon)?;
        }
        Some(Shape { bounds: geometry.bounding_rect()?, geometry, coordinates })
    }

    /// Returns the bounds, followed by `text`. The shape must have been parsed from `text`.
    pub fn stored_form(&self, text: &[u8]) -> Vec<u8> {
        let (low, high) = (self.bounds.min(), self.bounds.max());
        [[low.x, low.y, high.x, high.y].map(f64::to_le_bytes).as_flattened(), text].concat()
    }

    /// Returns true if a stored shape has this relation to `self`.
    pub fn is_related(&self, stored: &[u8], relation: Relation, meter: &Meter<'_>) -> Result<bool, QueryError> {
        if relation == Relation::Disjoint {
            return Ok(!self.is_related(stored, Relation::Intersects, meter)?);
        }
        let (bounds, text) = stored.split_at(BOUNDS_BYTES);
        let bound = |index: usize| f64::from_le_bytes(bounds.as_chunks().0[index]);
        let turns: &[f64] = if self.coordinates == Coordinates::Flat { &[0.0] } else { &[0.0, -FULL_TURN, FULL_TURN] };
        for &turn in turns {
            if !self.bounds.intersects(&Rect::new((bound(0) + turn, bound(1)), (bound(2) + turn, bound(3)))) {
                continue;
            }
            let other = Shape::read(text, self.coordinates, |_| true).expect("it was parsed before").geometry;
            meter.spend(CORNER_WORK * (other.coords_count() + self.geometry.coords_count()))?;
            let other = if turn == 0.0 { other } else { other.translate(turn, 0.0) };
            let matrix = other.relate(&self.geometry);
            let is_related = match relation {
                Relation::Within => matrix.is_within(),
                Relation::Contains => matrix.is_contains(),
                Relation::Intersects => matrix.is_intersects(),
                Relation::Disjoint => unreachable!("it is the opposite of another relation"),
            };
            if is_related {
                return Ok(true);
            }
        }
        Ok(false)
    }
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

/// Divides each edge along its great circle. Returns `None` if that gives too many corners.
fn with_short_edges(polygon: &Polygon) -> Option<Polygon> {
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
