//! The large queries that libraries and applications build.

#[allow(dead_code)]
mod support;

use cairn_search::{Expression, Index, QueryError, Scalar, Scorer, SearchOptions};
use support::{BY_SCORE, new_index, parse, row};

fn total(index: &Index, text: &str) -> Result<usize, QueryError> {
    let (query, snapshot) = (parse(index, text)?, index.snapshot().0);
    assert!(!query.clone().explain(index.definition()).is_empty());
    let old = snapshot.search(&query, &SearchOptions { scorer: Some(Scorer::TfIdf), ..BY_SCORE })?.total;
    assert_eq!(snapshot.search(&query, &BY_SCORE)?.total, old);
    Ok(old)
}

/// Joins `count` filters to `first`. The steps take turns. In a step, `Q` is the text so far, and `N` is a number.
fn chain(first: &str, steps: &[&str], count: usize) -> String {
    let (mut starts, mut ends) = (Vec::new(), String::new());
    for number in 0..count {
        let step = steps[number % steps.len()].replace('N', &number.to_string());
        let (start, end) = step.split_once('Q').unwrap();
        starts.push(start.to_owned());
        ends += end;
    }
    starts.into_iter().rev().collect::<String>() + first + &ends
}

/// Tests have the same 2 MB of stack as the threads of the pool.
#[test]
fn chained_filters_are_answered() {
    let index = new_index("SCHEMA g TAG", 1);
    ["kim", "u5", "lee"].iter().for_each(|tag| _ = index.put(0, tag.as_bytes(), &row(&index, &[("g", tag)])));
    let (or, and) = ("(Q | (@g:{uN}))", "(Q (-@g:{uN}))");
    for (steps, count, expected) in [
        (&[or][..], 20_000, Ok(2)),
        (&[and], 20_000, Ok(1)),
        (&["((@g:{uN}) | Q)"], 1000, Ok(2)),
        (&["((-@g:{uN}) Q)"], 1000, Ok(1)),
        (&[and, or], 1000, Ok(2)),
        (&[and, or], 20_000, Err(QueryError::TooMany(1024, "levels of operators"))),
    ] {
        assert_eq!(total(&index, &chain("(@g:{kim})", steps, count)), expected, "{steps:?}");
    }
}

#[test]
fn chained_expressions_are_evaluated() {
    for (steps, count) in [("(Q || @n==N)", 1000), ("(@n==N || Q)", 500), ("(Q*1==1&&1||0)", 1000), ("abs(Q)", 1000)] {
        let expression = Expression::parse(chain("@n==7", &[steps], count).as_bytes()).unwrap();
        assert_eq!(expression.test(&[Some(7.0.into())]), Ok(true), "{steps}");
        assert!(expression.clone() == expression);
    }
    let list: Vec<_> = (0..10_000).map(|number| format!("@id=='{number:036}'")).collect();
    let last = Scalar::from(format!("{:036}", 9999).into_bytes());
    assert_eq!(Expression::parse(list.join(" || ").as_bytes()).unwrap().test(&[Some(last)]), Ok(true));
}

#[test]
fn patterns_and_lists_can_have_very_many_tags() {
    let index = new_index("SCHEMA g TAG", 2);
    let tags = |range: std::ops::Range<usize>, gap| range.map(|it| format!("m{it}")).collect::<Vec<_>>().join(gap);
    for key in 0..500 {
        let _ = index.put(
            key as u16,
            key.to_string().as_bytes(),
            &row(&index, &[("g", &tags(key * 1000..key * 1000 + 1000, ","))]),
        );
    }
    assert_eq!(total(&index, "@g:{m*}"), Ok(500));
    assert_eq!(total(&index, &format!("@g:{{{}}}", tags(0..300_000, "|"))), Ok(300));
}
