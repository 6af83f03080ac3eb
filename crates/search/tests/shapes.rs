//! GEOSHAPE fields, on the plane and on the sphere.

#[allow(dead_code)]
mod support;

use cairn_search::{Index, Row, SearchOptions};
use support::{BY_SCORE, Random, new_index, parse, row};

type Test<'a> = &'a dyn Fn([i32; 4]) -> bool;

fn index_of(coordinates: &str, shapes: &[&str]) -> Index {
    let index = new_index(&format!("SCHEMA s GEOSHAPE {coordinates}"), 1);
    for (number, shape) in shapes.iter().enumerate() {
        let _ = (index.put(0, &[number as u8], &row(&index, &[("s", shape)])), index.snapshot());
        while index.work() {}
    }
    index
}

/// Returns the numbers of the shapes with this relation.
fn find(index: &Index, relation: &str, shape: &str) -> Vec<u8> {
    let (snapshot, query) = (index.snapshot().0, parse(index, &format!("@s:[{relation} '{shape}']")).unwrap());
    snapshot
        .search(&query, &SearchOptions { count: 100, ..BY_SCORE })
        .unwrap()
        .hits
        .iter()
        .map(|hit| hit.key[0])
        .collect()
}

fn rectangle([west, south, east, north]: [i32; 4]) -> String {
    format!("POLYGON(({west} {south},{east} {south},{east} {north},{west} {north},{west} {south}))")
}

#[test]
fn rectangles_have_the_relations_of_their_bounds() {
    for mut random in Random::all(3) {
        let mut bounds = || {
            let [x, y, width, height] = [0; 4].map(|_| random.below(6) as i32);
            [x, y, x + 1 + width, y + 1 + height]
        };
        let all: Vec<_> = (0..30).map(|_| bounds()).collect();
        let texts: Vec<_> = all.iter().copied().map(rectangle).collect();
        let (index, query) = (index_of("FLAT", &texts.iter().map(String::as_str).collect::<Vec<_>>()), bounds());
        let is_in = |a: [i32; 4], b: [i32; 4]| a[0] >= b[0] && a[1] >= b[1] && a[2] <= b[2] && a[3] <= b[3];
        let meets = |a: [i32; 4]| a[0] <= query[2] && a[1] <= query[3] && a[2] >= query[0] && a[3] >= query[1];
        let tests: [(&str, Test<'_>); 4] = [
            ("WITHIN", &|one| is_in(one, query)),
            ("CONTAINS", &|one| is_in(query, one)),
            ("INTERSECTS", &meets),
            ("DISJOINT", &|one| !meets(one)),
        ];
        for (relation, test) in tests {
            let expected: Vec<u8> = (0..30).filter(|number| test(all[usize::from(*number)])).collect();
            assert_eq!(find(&index, relation, &rectangle(query)), expected, "{relation}");
        }
    }
}

#[test]
fn a_hole_and_an_edge_are_not_inside() {
    let index = index_of("FLAT", &["POLYGON((0 0,9 0,9 9,0 9,0 0),(4 4,6 4,6 6,4 6,4 4))", "point (5 5)"]);
    for (relation, point, expected) in [
        ("contains", "1 1", vec![0]),
        ("contains", "5 5", vec![1]),
        ("contains", "9 9", vec![]),
        ("intersects", "9 9", vec![0]),
    ] {
        assert_eq!(find(&index, relation, &format!("POINT({point})")), expected, "{relation} {point}");
    }
}

#[test]
fn edges_on_the_sphere_take_the_shortest_way() {
    let shapes = [rectangle([0, 0, 10, 10]), rectangle([175, -5, -175, 5])];
    let index = index_of("", &[&shapes[0], &shapes[1]]);
    for (point, expected) in
        [("5 10.03", vec![0]), ("5 10.05", vec![]), ("179 0", vec![1]), ("-179 0", vec![1]), ("90 0", vec![])]
    {
        assert_eq!(find(&index, "CONTAINS", &format!("POINT({point})")), expected, "{point}");
    }
    let huge = "POLYGON((89.9999999 -90,-1 -1,-180 1,0 89.9999999,89.9999999 -90))";
    assert_eq!(find(&index_of("", &[huge]), "INTERSECTS", huge), [0]);
    assert_eq!(find(&index, "WITHIN", "POLYGON((0 0,0 10,10 10,10 0,0 0))"), [0]);
}

#[test]
fn an_invalid_shape_is_refused() {
    let (index, nested) = (index_of("", &[]), "GEOMETRYCOLLECTION(".repeat(5000));
    let around_pole = "POLYGON((0 80,120 80,-120 80,0 80))";
    assert!(
        Row::default().read_hash(index.definition(), |_| Some("")).is_ok() && parse(&index, "@s:[WITHIN '']").is_err()
    );
    for shape in [
        "POINT(1)",
        "POINT EMPTY",
        "POLYGON EMPTY",
        "POINT(200 0)",
        "POLYGON((0 0,9 9,9 0,0 9,0 0))",
        around_pole,
        &nested,
    ] {
        assert!(Row::default().read_hash(index.definition(), |_| Some(shape)).is_err(), "{shape:.40}");
        assert!(parse(&index, &format!("@s:[WITHIN '{shape}']")).is_err(), "{shape:.40}");
    }
}

/// Returns a ring around `middle`, whose distance from it changes in waves.
fn ring((x, y): (f64, f64), radius: f64, count: usize) -> String {
    let corner = |number: usize| {
        let angle = (number % count) as f64 * std::f64::consts::TAU / count as f64;
        let distance = radius * (1.0 + 0.02 * (angle * 701.0).sin());
        format!("{:.7} {:.7}", x + distance * angle.cos(), y + distance * angle.sin())
    };
    format!("({})", (0..=count).map(corner).collect::<Vec<_>>().join(","))
}

#[test]
fn a_border_with_many_corners_and_lakes_works_in_a_key_and_in_a_query() {
    let lakes = (0..900).map(|n| ring((f64::from(n * 7 % 30) * 0.2 + 5.0, f64::from(n / 30) * 0.2 + 44.0), 0.05, 12));
    let rings: Vec<String> = [ring((8.0, 47.0), 6.0, 40_000)].into_iter().chain(lakes).collect();
    let country = format!("POLYGON({})", rings.join(","));
    let [town, shore, frontier] = [((8.1, 47.1), 0.02), ((8.0, 47.0), 0.1), ((14.0, 47.0), 0.5)]
        .map(|(middle, radius)| format!("POLYGON({})", ring(middle, radius, 8)));
    for coordinates in ["FLAT", "SPHERICAL"] {
        let shapes = [&country, "POINT(8.1 47.1)", "POINT(8 47)", "POINT(13.9 52.9)", &town, &shore, &frontier];
        let index = index_of(coordinates, &shapes);
        assert_eq!(find(&index, "WITHIN", &country), [0, 1, 4]);
        assert_eq!(find(&index, "DISJOINT", &country), [2, 3]);
        assert_eq!(find(&index, "CONTAINS", "POINT(8.1 47.1)"), [0, 1, 4]);
        assert_eq!(find(&index, "CONTAINS", &town), [0, 4]);
    }
}

#[test]
fn random_polygons_have_the_validity_and_the_relations_that_geo_finds() {
    use geo::algorithm::validation::InvalidPolygon;
    use geo::{Geometry, Polygon, Relate, Validation};
    use wkt::TryFromWkt;

    let empty = index_of("FLAT", &[]);
    for mut random in Random::all(3) {
        let mut texts: Vec<String> =
            (0..20).map(|_| format!("POINT({} {})", random.below(9), random.below(9))).collect();
        for _ in 0..3000 {
            let (hole_count, has_frame) = (random.below(3), random.below(2) == 0);
            let mut ring = |_| {
                let (x, y, size) = (random.below(7), random.below(7), 3 + random.below(3));
                let corners: Vec<_> = (0..3 + random.below(2))
                    .map(|_| format!("{} {}", x + random.below(size), y + random.below(size)))
                    .collect();
                format!("({},{})", corners.join(","), corners[0])
            };
            let outer = if has_frame { "(0 0,4 1,9 0,9 4,8 5,9 9,5 9,4 8,0 9,1 5,0 0)".into() } else { ring(0) };
            let text = format!(
                "POLYGON({})",
                [outer].into_iter().chain((0..hole_count).map(ring)).collect::<Vec<_>>().join(",")
            );
            let errors = Polygon::<f64>::try_from_wkt_str(&text).unwrap().validation_errors();
            // Holes may cut a polygon into pieces.
            let is_valid = errors.iter().all(|error| matches!(error, InvalidPolygon::InteriorNotSimplyConnected(..)));
            assert_eq!(Row::default().read_hash(empty.definition(), |_| Some(&text)).is_ok(), is_valid, "{text}");
            texts.extend((is_valid && texts.len() < 80).then_some(text));
        }
        let index = index_of("FLAT", &texts.iter().map(String::as_str).collect::<Vec<_>>());
        let shapes: Vec<Geometry> = texts.iter().map(|text| Geometry::try_from_wkt_str(text).unwrap()).collect();
        for (text, query) in texts.iter().zip(&shapes) {
            let matrices: Vec<_> = shapes.iter().map(|shape| shape.relate(query)).collect();
            for (at, relation) in ["WITHIN", "CONTAINS", "INTERSECTS"].into_iter().enumerate() {
                let holds = matrices.iter().map(|it| [it.is_within(), it.is_contains(), it.is_intersects()][at]);
                let expected: Vec<u8> =
                    (0..).zip(holds).filter_map(|(number, holds)| holds.then_some(number)).collect();
                assert_eq!(find(&index, relation, text), expected, "{relation} {text} in {texts:?}");
            }
        }
    }
}
