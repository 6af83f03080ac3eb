//! Random documents in pipelines: against plain code, and on several shards against one.

mod support;

use std::collections::BTreeMap;

use cairn_search::{AggregateError, Aggregation, Index, Pipeline, PipelineOptions, Scalar, Step, Table};
use support::{BY_SCORE, Random, new_index, parse, row};

const DEFINITION: &str = "SCHEMA g TAG SORTABLE n NUMERIC id NUMERIC";

/// A tag and a number. Each can be missing.
type Document = (Option<usize>, Option<i64>);

fn random_documents(random: &mut Random) -> Vec<Document> {
    let mut sometimes = |bound| (random.below(6) > 0).then(|| random.below(bound));
    (0..sometimes(200).unwrap_or(0)).map(|_| (sometimes(5), sometimes(30).map(|n| n as i64 - 9))).collect()
}

fn shards(documents: &[Document], count: usize) -> Vec<Index> {
    let shards: Vec<Index> = (0..count).map(|_| new_index(DEFINITION, 2)).collect();
    for (key, (tag, number)) in documents.iter().enumerate() {
        let values = [tag.map(|it| format!("t{it}")), number.map(|it| it.to_string()), Some(key.to_string())];
        let fields: Vec<_> =
            ["g", "n", "id"].into_iter().zip(&values).filter_map(|(n, v)| Some((n, v.as_deref()?))).collect();
        let index = &shards[key % count];
        let _ = index.put(key as u16, key.to_string().as_bytes(), &row(index, &fields));
    }
    shards
}

fn pipeline(index: &Index, text: &str) -> Result<Pipeline, AggregateError> {
    let words: Vec<&[u8]> = text.split_whitespace().map(str::as_bytes).collect();
    let mut rest = &words[..];
    let steps = std::iter::from_fn(|| Step::parse(&mut rest).transpose()).collect::<Result<_, _>>()?;
    Pipeline::new(steps, index.definition(), PipelineOptions::default())
}

fn collect<'p>(index: &Index, pipeline: &'p Pipeline) -> Result<Aggregation<'p>, AggregateError> {
    let (snapshot, mut aggregation) = (index.snapshot().0, Aggregation::new(pipeline, 1));
    let query = parse(index, "*")?;
    let matches = snapshot.matches(&query, &BY_SCORE)?;
    aggregation.add_matches::<AggregateError>(&matches, &mut |_| Ok(Vec::new()), &|| false)?;
    Ok(aggregation)
}

fn text_of(value: &Scalar<'_>) -> String {
    match value {
        Scalar::List(items) => items.iter().map(text_of).collect::<Vec<_>>().join("/"),
        Scalar::Number(number) => format!("{:.6}", number.to_f64() + 0.0),
        _ => String::from_utf8(value.to_text().to_vec()).unwrap(),
    }
}

fn lines(mut table: Table) -> (u64, Vec<String>) {
    let mut lines = vec![Vec::new(); table.row_count()];
    lines.iter_mut().for_each(|line| table.take_row(|_, value| line.push(text_of(value))));
    (table.total, lines.iter().map(|line| line.join(" ")).collect())
}

/// Returns the total and the rows. Several shards send their parts.
fn run(shards: &[Index], text: &str) -> Result<(u64, Vec<String>), AggregateError> {
    let pipeline = pipeline(&shards[0], text)?;
    let mut aggregation = collect(&shards[0], &pipeline)?;
    for shard in &shards[1..] {
        let part = collect(shard, &pipeline)?.into_part();
        let cut = Aggregation::new(&pipeline, 1).add_part(&part[..part.len() - 1]);
        assert_eq!(cut, Err(AggregateError::DamagedPart));
        aggregation.add_part(&part)?;
    }
    aggregation.finish(&|| false).map(lines)
}

#[test]
fn reducers_equal_plain_code_on_any_number_of_shards() {
    let text = "GROUPBY 1 @g REDUCE COUNT 0 REDUCE SUM 1 @n REDUCE AVG 1 @n REDUCE MIN 1 @n REDUCE MAX 1 @n \
        REDUCE STDDEV 1 @n REDUCE QUANTILE 2 @n 0.5 REDUCE COUNT_DISTINCT 1 @n REDUCE FIRST_VALUE 4 @id BY @id DESC \
        REDUCE TOLIST 1 @n SORTBY 1 @g";
    for mut random in Random::all(30) {
        let (documents, mut groups) = (random_documents(&mut random), BTreeMap::<_, Vec<usize>>::new());
        documents.iter().enumerate().for_each(|(key, (tag, _))| groups.entry(*tag).or_default().push(key));
        let line = |(tag, keys): (&Option<usize>, &Vec<usize>)| {
            let mut all: Vec<f64> = keys.iter().filter_map(|key| Some(documents[*key].1? as f64)).collect();
            all.sort_by(f64::total_cmp);
            let (count, sum) = (all.len() as f64, all.iter().copied().reduce(|a, b| a + b).unwrap_or(f64::NAN));
            let squares: f64 = all.iter().map(|number| (number - sum / count).powi(2)).sum();
            let mut distinct = all.clone();
            distinct.dedup();
            let numbers = [
                keys.len() as f64,
                sum,
                sum / count,
                all.first().copied().unwrap_or(f64::INFINITY),
                all.last().copied().unwrap_or(f64::NEG_INFINITY),
                if count > 1.0 { (squares / (count - 1.0)).sqrt() } else { 0.0 },
                all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN),
                distinct.len() as f64,
                keys[keys.len() - 1] as f64,
            ];
            let list = Scalar::List(distinct.into_iter().map(Scalar::from).collect());
            let values: Vec<_> = numbers.map(Scalar::from).iter().chain([&list]).map(text_of).collect();
            format!("{} {}", tag.map(|it| format!("t{it}")).unwrap_or_default(), values.join(" "))
        };
        let expected = (groups.len() as u64, groups.iter().map(line).collect());
        assert_eq!(run(&shards(&documents, 1 + random.below(3)), text), Ok(expected));
    }
}

#[test]
fn sorted_pages_equal_plain_code_on_any_number_of_shards() {
    for mut random in Random::all(30) {
        let (documents, offset, count) = (random_documents(&mut random), random.below(20), random.below(20));
        let text = format!("FILTER @id%3!=0 APPLY @n*2 AS m SORTBY 3 @m DESC @id LIMIT {offset} {count}");
        let mut rows: Vec<_> = documents.iter().enumerate().filter(|(key, _)| key % 3 != 0).collect();
        rows.sort_by_key(|(key, (_, number))| (std::cmp::Reverse(*number), *key));
        let line = |&(key, (_, number)): &(usize, &Document)| {
            let values = [key as i64].into_iter().chain(number.iter().flat_map(|number| [*number, 2 * number]));
            values.map(|value| text_of(&Scalar::from(value as f64))).collect::<Vec<_>>().join(" ")
        };
        let expected = (rows.len() as u64, rows.iter().skip(offset).take(count).map(line).collect());
        assert_eq!(run(&shards(&documents, 1 + random.below(3)), &text), Ok(expected));
    }
}

#[test]
fn a_sample_has_different_rows_of_all_shards() {
    let (_, rows) = run(&shards(&[(None, None); 300], 3), "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @id 60").unwrap();
    let mut ids: Vec<usize> = rows[0].split('/').map(|id| id.parse::<f64>().unwrap() as usize).collect();
    ids.sort_unstable();
    ids.dedup();
    assert!(ids.len() == 60 && ids[59] > 200 && (0..3).all(|shard| ids.iter().any(|id| id % 3 == shard)), "{ids:?}");
}

#[test]
fn random_steps_have_the_same_total_on_any_number_of_shards() {
    const WORDS: &str = "LOAD 1 @n|LOAD 3 g AS n|APPLY @n+1 AS m|APPLY split(@g,'t') AS g|FILTER @n>0|FILTER @m|\
        GROUPBY 1 @g|GROUPBY 2 @n @g|GROUPBY 0|REDUCE COUNT 0 AS n|REDUCE TOLIST 1 @g AS g|REDUCE SUM 1|AS|LOAD|3|\
        SORTBY 2 @n DESC MAX 999|SORTBY 1 @x|LIMIT 0 999|LIMIT 5";
    let (words, mut run_count): (Vec<&str>, _) = (WORDS.split('|').collect(), 0);
    for mut random in Random::all(4) {
        let documents = random_documents(&mut random);
        let [one, three] = [1, 3].map(|count| shards(&documents, count));
        for _ in 0..100 {
            let text = (0..random.below(5)).map(|_| words[random.below(words.len())]).collect::<Vec<_>>().join(" ");
            let [expected, found] = [&one, &three].map(|shards| run(shards, &text).ok().map(|(total, _)| total));
            assert_eq!(found, expected, "{text}");
            run_count += usize::from(found.is_some());
        }
    }
    assert!(run_count > 100);
}

#[test]
fn equal_rows_have_the_order_of_their_keys_on_any_number_of_shards() {
    for mut random in Random::all(20) {
        let (documents, offset) = (random_documents(&mut random), random.below(20));
        let shards = shards(&documents, 1 + random.below(3));
        let mut keys: Vec<usize> = (0..documents.len()).collect();
        keys.sort_by_key(usize::to_string);
        let page = |keys: &[usize]| keys.iter().skip(offset).take(30).map(usize::to_string).collect::<Vec<_>>();
        let found = |steps: &str| {
            let (_, rows) = run(&shards, &format!("LOAD 1 @__key {steps} LIMIT {offset} 30")).unwrap();
            rows.iter().map(|row| row.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(found(""), page(&keys));
        keys.sort_by_key(|key| (documents[*key].0.is_none(), documents[*key].0));
        assert_eq!(found("SORTBY 1 @g"), page(&keys));
    }
}

#[test]
fn large_numbers_stay_exact_in_the_parts_of_shards() {
    let stored = [
        "-9223372036854775807",
        "1712345678.123456",
        "1234567890123456781",
        "1234567890123456782",
        "18446744073709551615",
    ];
    let shards = [0, 1, 2].map(|_| new_index(DEFINITION, 1));
    for (key, value) in stored.iter().enumerate() {
        let _ = shards[key % 3].put(0, &[!key as u8], &row(&shards[0], &[("n", value)]));
    }
    for (steps, expected) in [
        ("SORTBY 1 @n", stored.join(" ")),
        ("GROUPBY 1 @n", stored.join(" ")),
        (
            "FILTER @n==1234567890123456782 APPLY @n%10 AS m APPLY -@n-1 AS k",
            format!("{} 2 -1234567890123456783", stored[3]),
        ),
        (
            "GROUPBY 0 REDUCE MIN 1 @n REDUCE MAX 1 @n REDUCE QUANTILE 2 @n 0.5",
            [stored[0], stored[4], stored[2]].join(" "),
        ),
        ("FILTER @n>2e9&&@n<2e18 GROUPBY 0 REDUCE SUM 1 @n REDUCE COUNT_DISTINCT 1 @n", "2469135780246913563 2".into()),
        ("FILTER @n>0&&@n<2e9 APPLY @n/3 AS m", "1712345678.123456 570781892.708".into()),
    ] {
        let pipeline = pipeline(&shards[0], steps).unwrap();
        let mut all = Aggregation::new(&pipeline, 1);
        shards.iter().for_each(|shard| all.add_part(&collect(shard, &pipeline).unwrap().into_part()).unwrap());
        let (mut table, mut values) = (all.finish(&|| false).unwrap(), Vec::new());
        (0..table.row_count()).for_each(|_| table.take_row(|_, value| values.push(value.to_text().to_vec())));
        assert_eq!(String::from_utf8(values.join(&b' ')).unwrap(), expected, "{steps}");
    }
}
