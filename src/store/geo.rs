//! Geographic coordinates as scores of sorted sets, and the search for coordinates in an area, as in Redis.
//!
//! A cell is a rectangle of longitude and latitude. Its bits give its position: the latitude in the even bits and the
//! longitude in the odd ones. Each step adds one bit of latitude and one bit of longitude, which divides a cell into
//! four. Coordinates are stored as the cell after 26 steps, whose 52 bits fit exactly into the score. The cells inside
//! a larger cell have consecutive scores. The latitudes are limited to those of the web Mercator projection, so
//! coordinates near the poles cannot be stored.

pub const LONGITUDE_MAX: f64 = 180.0;
pub const LATITUDE_MAX: f64 = 85.05112878;
/// Number of steps for stored coordinates.
const STEPS_MAX: u32 = 26;
/// Mean radius of the earth in metres.
const EARTH_RADIUS_M: f64 = 6_372_797.560856;
/// Half the length of the equator in the Mercator projection, in metres.
const MERCATOR_MAX_M: f64 = 20_037_726.37;

const EVEN_BITS: u64 = 0x5555_5555_5555_5555;
const ODD_BITS: u64 = !EVEN_BITS;

/// Coordinates in degrees.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Coordinates {
    pub longitude: f64,
    pub latitude: f64,
}

/// A rectangle in degrees.
#[derive(Clone, Copy, Debug)]
struct BoundingBox {
    west: f64,
    east: f64,
    south: f64,
    north: f64,
}

const WORLD: BoundingBox =
    BoundingBox { west: -LONGITUDE_MAX, east: LONGITUDE_MAX, south: -LATITUDE_MAX, north: LATITUDE_MAX };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GeohashCell {
    bits: u64,
    steps: u32,
}

/// Moves the bits of a number to the even bits of the result.
fn spread_bits(number: u32) -> u64 {
    let mut bits = u64::from(number);
    for (shift, mask) in [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, EVEN_BITS),
    ] {
        bits = (bits | bits << shift) & mask;
    }
    bits
}

/// Moves the even bits of a number to the low half of the result.
fn gather_bits(bits: u64) -> u32 {
    let mut bits = bits & EVEN_BITS;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ] {
        bits = (bits | bits >> shift) & mask;
    }
    bits as u32
}

impl GeohashCell {
    fn containing(coordinates: Coordinates, steps: u32, world: BoundingBox) -> GeohashCell {
        let part = |value: f64, low: f64, high: f64| ((value - low) / (high - low) * (1u64 << steps) as f64) as u32;
        let latitude = part(coordinates.latitude, world.south, world.north);
        let longitude = part(coordinates.longitude, world.west, world.east);
        GeohashCell { bits: spread_bits(latitude) | spread_bits(longitude) << 1, steps }
    }

    fn from_score(score: f64) -> GeohashCell {
        const TOO_LARGE: f64 = 18_446_744_073_709_551_616.0;
        // Scores outside the valid range are converted as C does on x86-64.
        let bits = match score {
            ..0.0 => score as i64 as u64,
            TOO_LARGE.. => 0,
            _ => score as u64,
        };
        GeohashCell { bits, steps: STEPS_MAX }
    }

    fn bounding_box(self) -> BoundingBox {
        let (latitude, longitude) = (gather_bits(self.bits), gather_bits(self.bits >> 1));
        let parts = (1u64 << self.steps) as f64;
        let edge = |part: u32, low: f64, high: f64| low + f64::from(part) / parts * (high - low);
        BoundingBox {
            west: edge(longitude, WORLD.west, WORLD.east),
            east: edge(longitude.wrapping_add(1), WORLD.west, WORLD.east),
            south: edge(latitude, WORLD.south, WORLD.north),
            north: edge(latitude.wrapping_add(1), WORLD.south, WORLD.north),
        }
    }

    /// Returns the cell of the same size that is `east` cells to the east and `north` cells to the north. Beyond an
    /// edge of the map, the cells continue on the opposite side.
    fn neighbour(self, east: i32, north: i32) -> GeohashCell {
        let mask = u64::MAX >> (u64::BITS - 2 * self.steps);
        let moved = |number: u32, by: i32| spread_bits(number.wrapping_add_signed(by));
        let latitude = moved(gather_bits(self.bits & EVEN_BITS), north);
        let longitude = moved(gather_bits(self.bits >> 1), east) << 1;
        GeohashCell { bits: (latitude & EVEN_BITS | longitude & ODD_BITS) & mask, steps: self.steps }
    }

    /// Returns the range of the scores in this cell. The end is not part of the range.
    pub fn score_range(self) -> (f64, f64) {
        let shift = 2 * (STEPS_MAX - self.steps);
        ((self.bits << shift) as f64, ((self.bits + 1) << shift) as f64)
    }
}

impl Coordinates {
    /// Returns the coordinates, or `None` if they are outside the range that scores can store.
    pub fn validated(self) -> Option<Coordinates> {
        let (longitudes, latitudes) = (-LONGITUDE_MAX..=LONGITUDE_MAX, -LATITUDE_MAX..=LATITUDE_MAX);
        (longitudes.contains(&self.longitude) && latitudes.contains(&self.latitude)).then_some(self)
    }

    pub fn score(self) -> f64 {
        GeohashCell::containing(self, STEPS_MAX, WORLD).bits as f64
    }

    /// Returns the centre of the cell that a score represents.
    pub fn from_score(score: f64) -> Coordinates {
        let bounds = GeohashCell::from_score(score).bounding_box();
        Coordinates {
            longitude: ((bounds.west + bounds.east) / 2.0).clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: ((bounds.south + bounds.north) / 2.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// Returns the great-circle distance in metres, computed with the haversine formula.
    pub fn distance_m(self, other: Coordinates) -> f64 {
        let half_longitude =
            ((other.longitude.to_radians_as_redis() - self.longitude.to_radians_as_redis()) / 2.0).sin();
        if half_longitude == 0.0 {
            return latitude_distance_m(self.latitude, other.latitude);
        }
        let (from, to) = (self.latitude.to_radians_as_redis(), other.latitude.to_radians_as_redis());
        let half_latitude = ((to - from) / 2.0).sin();
        let chord = half_latitude * half_latitude + from.cos() * to.cos() * half_longitude * half_longitude;
        2.0 * EARTH_RADIUS_M * chord.sqrt().asin()
    }

    /// Returns the standard geohash with 11 letters. Geohashes cover the latitudes from -90 to 90 degrees, which is
    /// more than scores cover.
    pub fn geohash(self) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        const LETTER_BITS: u32 = 5;
        let sphere = BoundingBox { south: -90.0, north: 90.0, ..WORLD };
        let bits = GeohashCell::containing(self, STEPS_MAX, sphere).bits;
        let mut text = [ALPHABET[0]; 11];
        // The 52 bits are enough for ten letters. The last letter is always `0`, as in Redis.
        for (letter, shift) in text[..10].iter_mut().zip((0..10).map(|index| 2 * STEPS_MAX - LETTER_BITS * (index + 1)))
        {
            *letter = ALPHABET[(bits >> shift & 0x1f) as usize];
        }
        text
    }
}

fn latitude_distance_m(one: f64, other: f64) -> f64 {
    EARTH_RADIUS_M * (other.to_radians_as_redis() - one.to_radians_as_redis()).abs()
}

/// Conversions between degrees and radians with the same rounding as in Redis.
trait RedisAngle {
    fn to_radians_as_redis(self) -> f64;
    fn to_degrees_as_redis(self) -> f64;
}

const RADIANS_PER_DEGREE: f64 = std::f64::consts::PI / 180.0;

impl RedisAngle for f64 {
    fn to_radians_as_redis(self) -> f64 {
        self * RADIANS_PER_DEGREE
    }

    fn to_degrees_as_redis(self) -> f64 {
        self / RADIANS_PER_DEGREE
    }
}

/// The shape of an area.
#[derive(Clone, Copy, Debug)]
pub enum AreaShape {
    Circle { radius_m: f64 },
    Rectangle { width_m: f64, height_m: f64 },
}

/// An area to search.
#[derive(Clone, Copy, Debug)]
pub struct SearchArea {
    pub center: Coordinates,
    pub shape: AreaShape,
}

impl SearchArea {
    /// Returns the distance between a point and the centre in metres, or `None` if the point is outside the area.
    pub fn distance_m(&self, point: Coordinates) -> Option<f64> {
        match self.shape {
            AreaShape::Circle { radius_m } => {
                Some(self.center.distance_m(point)).filter(|distance| *distance <= radius_m)
            }
            AreaShape::Rectangle { width_m, height_m } => {
                if latitude_distance_m(point.latitude, self.center.latitude) > height_m / 2.0 {
                    return None;
                }
                let same_longitude = Coordinates { longitude: self.center.longitude, latitude: point.latitude };
                let within = point.distance_m(same_longitude) <= width_m / 2.0;
                within.then(|| self.center.distance_m(point))
            }
        }
    }

    /// Returns the distance between the centre and the farthest point of the area.
    fn max_distance_m(&self) -> f64 {
        match self.shape {
            AreaShape::Circle { radius_m } => radius_m,
            AreaShape::Rectangle { width_m, height_m } => {
                ((width_m / 2.0) * (width_m / 2.0) + (height_m / 2.0) * (height_m / 2.0)).sqrt()
            }
        }
    }

    fn bounding_box(&self) -> BoundingBox {
        let (half_width_m, half_height_m) = match self.shape {
            AreaShape::Circle { radius_m } => (radius_m, radius_m),
            AreaShape::Rectangle { width_m, height_m } => (width_m / 2.0, height_m / 2.0),
        };
        let Coordinates { longitude, latitude } = self.center;
        let tall = (half_height_m / EARTH_RADIUS_M).to_degrees_as_redis();
        // Computes the width in degrees at the edge nearer to the pole. There, the same distance spans the most degrees
        // of longitude.
        let nearer_to_pole = if latitude < 0.0 { latitude - tall } else { latitude + tall };
        let wide = (half_width_m / EARTH_RADIUS_M / nearer_to_pole.to_radians_as_redis().cos()).to_degrees_as_redis();
        BoundingBox { west: longitude - wide, east: longitude + wide, south: latitude - tall, north: latitude + tall }
    }

    /// Returns up to nine cells that cover the area, the central one first. Consecutive equal cells are returned once.
    pub fn covering_cells(&self) -> Vec<GeohashCell> {
        /// Offsets of the nine cells from the central cell, as (east, north). The order is that of Redis. This order
        /// decides which results a search with a limit finds.
        const ORDER: [(i32, i32); 9] = [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let area_box = self.bounding_box();
        let mut middle =
            GeohashCell::containing(self.center, steps_for_radius(self.max_distance_m(), self.center.latitude), WORLD);
        let too_small = middle.neighbour(0, 1).bounding_box().north < area_box.north
            || middle.neighbour(0, -1).bounding_box().south > area_box.south
            || middle.neighbour(1, 0).bounding_box().east < area_box.east
            || middle.neighbour(-1, 0).bounding_box().west > area_box.west;
        if middle.steps > 1 && too_small {
            middle = GeohashCell::containing(self.center, middle.steps - 1, WORLD);
        }
        let middle_box = middle.bounding_box();
        let is_needed = |&(east, north): &(i32, i32)| {
            middle.steps < 2
                || !(north < 0 && middle_box.south < area_box.south
                    || north > 0 && middle_box.north > area_box.north
                    || east < 0 && middle_box.west < area_box.west
                    || east > 0 && middle_box.east > area_box.east)
        };
        let mut cells: Vec<GeohashCell> =
            ORDER.iter().filter(|at| is_needed(at)).map(|(east, north)| middle.neighbour(*east, *north)).collect();
        cells.dedup();
        cells
    }
}

/// An area whose edges are straight lines in longitude and latitude. It has at least three corners.
pub struct Polygon(pub Vec<Coordinates>);

impl Polygon {
    /// Returns the point from which distances are measured: the mean of the corners on the sphere.
    pub fn center(&self) -> Coordinates {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for corner in &self.0 {
            let (longitude, latitude) = (corner.longitude.to_radians(), corner.latitude.to_radians());
            x += latitude.cos() * longitude.cos();
            y += latitude.cos() * longitude.sin();
            z += latitude.sin();
        }
        Coordinates { longitude: f64::atan2(y, x).to_degrees(), latitude: f64::atan2(z, f64::hypot(x, y)).to_degrees() }
    }

    /// A point is inside if a line from it to the east crosses an odd number of edges.
    pub fn contains(&self, point: Coordinates) -> bool {
        let is_crossed = |(one, other): &(&Coordinates, &Coordinates)| {
            let share = (point.latitude - one.latitude) / (other.latitude - one.latitude);
            (one.latitude > point.latitude) != (other.latitude > point.latitude)
                && point.longitude < one.longitude + share * (other.longitude - one.longitude)
        };
        self.0.iter().zip(self.0.iter().cycle().skip(1)).filter(is_crossed).count() % 2 == 1
    }

    /// Returns up to four cells that cover the area.
    pub fn covering_cells(&self) -> Vec<GeohashCell> {
        /// A point on the eastern or northern edge of the map would be in no cell.
        const MARGIN: f64 = 1e-9;
        let range = |degrees: fn(&Coordinates) -> f64, max: f64| {
            let all = self.0.iter().map(degrees).map(|value| value.min(max - MARGIN));
            all.fold((max, -max), |(low, high), value| (low.min(value), high.max(value)))
        };
        let (west, east) = range(|corner| corner.longitude, LONGITUDE_MAX);
        let (south, north) = range(|corner| corner.latitude, LATITUDE_MAX);
        let share = f64::max((east - west) / (2.0 * LONGITUDE_MAX), (north - south) / (2.0 * LATITUDE_MAX));
        let steps = (1..=STEPS_MAX).rfind(|steps| share * f64::from(1 << steps) < 1.0).unwrap_or(1);
        let cell = |(longitude, latitude)| GeohashCell::containing(Coordinates { longitude, latitude }, steps, WORLD);
        let mut cells = Vec::from([(west, south), (west, north), (east, south), (east, north)].map(cell));
        cells.sort_by_key(|cell| cell.bits);
        cells.dedup();
        cells
    }
}

/// Returns the geohash precision, in steps, for a search with this radius. A block of 3 x 3 cells of this precision
/// usually covers the circle.
fn steps_for_radius(radius_m: f64, latitude: f64) -> u32 {
    if radius_m == 0.0 {
        return STEPS_MAX;
    }
    let (mut steps, mut doubled_m) = (1i32, radius_m);
    while doubled_m < MERCATOR_MAX_M {
        doubled_m *= 2.0;
        steps += 1;
    }
    // Fewer steps give larger cells. Subtracting two is usually enough. Cells near the poles are narrower, so up to
    // four steps are subtracted there.
    steps -= 2 + i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
    steps.clamp(1, STEPS_MAX as i32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    const PALERMO: Coordinates = Coordinates { longitude: 13.361389, latitude: 38.115556 };
    const CATANIA: Coordinates = Coordinates { longitude: 15.087269, latitude: 37.502669 };

    #[test]
    fn known_coordinates_and_distances() {
        assert_eq!(PALERMO.score(), 3479099956230698.0);
        assert_eq!(CATANIA.score(), 3479447370796909.0);
        assert_eq!(&Coordinates::from_score(PALERMO.score()).geohash(), b"sqc8b49rny0");
        let distance_m = Coordinates::from_score(PALERMO.score()).distance_m(Coordinates::from_score(CATANIA.score()));
        assert!((distance_m - 166_274.151_6).abs() < 0.0001);
    }

    #[test]
    fn scores_keep_the_coordinates() {
        let mut rng = Rng::from_seed(5);
        for _ in 0..10_000 {
            let part = |rng: &mut Rng| rng.below(1 << 40) as f64 / (1u64 << 40) as f64;
            let longitude = (part(&mut rng) - 0.5) * 360.0;
            let latitude = (part(&mut rng) - 0.5) * 2.0 * LATITUDE_MAX;
            let point = Coordinates { longitude, latitude };
            assert!(point.distance_m(Coordinates::from_score(point.score())) < 1.0);
        }
    }

    #[test]
    fn cells_cover_their_area() {
        let mut rng = Rng::from_seed(9);
        let near = |center: f64, rng: &mut Rng, reach: f64| center + (rng.below(2001) as f64 / 1000.0 - 1.0) * reach;
        for round in 0..2000 {
            let center = Coordinates { longitude: near(0.0, &mut rng, 100.0), latitude: near(0.0, &mut rng, 60.0) };
            let radius_m = 10f64.powi(round % 6 + 1);
            let shape = match round % 2 {
                0 => AreaShape::Circle { radius_m },
                _ => AreaShape::Rectangle { width_m: radius_m, height_m: radius_m / 2.0 },
            };
            let (area, reach) = (SearchArea { center, shape }, radius_m / 100_000.0);
            let cells = area.covering_cells();
            for _ in 0..20 {
                let (longitude, latitude) =
                    (near(center.longitude, &mut rng, reach), near(center.latitude, &mut rng, reach));
                let Some(point) = (Coordinates { longitude, latitude }).validated() else { continue };
                let score = point.score();
                let found = cells.iter().map(|cell| cell.score_range()).any(|(from, to)| from <= score && score < to);
                assert!(found || area.distance_m(Coordinates::from_score(score)).is_none(), "{area:?} {point:?}");
            }
        }
    }
}
