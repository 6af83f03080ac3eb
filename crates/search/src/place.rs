//! Places on the earth, with the precision of the command GEOADD: 26 bits each for latitude and longitude.
//!
//! The *code* of a place has the latitude in its upper bits. So a range of codes is a band around the earth.

use std::ops::RangeInclusive;

use crate::number::parse_number;
use crate::text::trim;

const BITS: u32 = 26;
const STEPS: f64 = (1 << BITS) as f64;
const LATITUDE_MAX: f64 = 85.051_128_78;
const LONGITUDE_MAX: f64 = 180.0;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

fn step_of(degrees: f64, max: f64) -> u64 {
    ((degrees + max) / (2.0 * max) * STEPS).clamp(0.0, STEPS - 1.0) as u64
}

/// Returns the degrees at the middle of a step. A *step* is one of the 2^26 equal parts of the range of a coordinate.
fn degrees_of(step: u64, max: f64) -> f64 {
    (step as f64 + 0.5) / STEPS * 2.0 * max - max
}

/// A longitude and a latitude.
pub type Degrees = (f64, f64);

/// Parses a text such as `13.4,52.5` or `13.4 52.5`. White space around the numbers does not count.
pub fn parse_degrees(text: &[u8]) -> Option<Degrees> {
    let text = trim(text);
    let gap = text.iter().position(|byte| *byte == b',').or_else(|| text.iter().position(u8::is_ascii_whitespace))?;
    Some((parse_number(trim(&text[..gap]))?, parse_number(trim(&text[gap + 1..]))?))
}

pub fn parse_code(text: &[u8]) -> Option<f64> {
    let (longitude, latitude) = parse_degrees(text)?;
    (longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX)
        .then(|| (step_of(latitude, LATITUDE_MAX) << BITS | step_of(longitude, LONGITUDE_MAX)) as f64)
}

pub fn distance_m(one: Degrees, other: Degrees) -> f64 {
    let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
    let sum =
        haversine(one.1 - other.1) + one.1.to_radians().cos() * other.1.to_radians().cos() * haversine(one.0 - other.0);
    2.0 * EARTH_RADIUS_M * sum.sqrt().clamp(0.0, 1.0).asin()
}

#[derive(Clone, Copy, Debug)]
pub struct Circle {
    pub longitude: f64,
    pub latitude: f64,
    pub radius_m: f64,
}

impl Circle {
    /// Returns codes that include all places in the circle.
    pub fn band(&self) -> RangeInclusive<f64> {
        let degrees = (self.radius_m / EARTH_RADIUS_M).to_degrees();
        let [south, north] = [-degrees, degrees].map(|distance| step_of(self.latitude + distance, LATITUDE_MAX));
        (south << BITS) as f64..=(((north + 1) << BITS) - 1) as f64
    }

    /// Returns a function that tests if the place with a given code is inside the circle.
    pub fn tester(&self) -> impl Fn(f64) -> bool {
        let (angle, cosine) = (self.radius_m / EARTH_RADIUS_M, self.latitude.to_radians().cos());
        // Most places of the band are too far east or west. A circle around a pole has all longitudes.
        let has_pole = self.latitude.abs() + angle.to_degrees() >= 90.0;
        let width = if has_pole { LONGITUDE_MAX } else { (angle.sin() / cosine).min(1.0).asin().to_degrees() * 1.001 };
        move |code| {
            let longitude = degrees_of(code as u64 & ((1 << BITS) - 1), LONGITUDE_MAX);
            let (east, place) =
                ((longitude - self.longitude).abs(), (longitude, degrees_of(code as u64 >> BITS, LATITUDE_MAX)));
            east.min(2.0 * LONGITUDE_MAX - east) <= width
                && distance_m(place, (self.longitude, self.latitude)) <= self.radius_m
        }
    }
}
