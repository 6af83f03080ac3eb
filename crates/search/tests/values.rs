//! Texts and numbers as people save them.

#[allow(dead_code)]
mod support;

use cairn_json::{Limits, Parsed};
use cairn_search::{
    Completion, Dialect, Expression, Language, Marker, Number, Order, Query, QueryOptions, Row, Scalar, SearchOptions,
    Suggestion, Suggestions, Summary, Synonyms, TextSettings, fold,
};
use support::{BY_SCORE, Random, new_index, parse, row};

const CHINESE: &str = "LANGUAGE chinese SCHEMA t TEXT";

fn finds_with(definition: &str, text: &str, query: &str, options: QueryOptions<'_>) -> bool {
    let index = new_index(definition, 1);
    let _ = index.put(0, b"key", &row(&index, &[("t", text), ("l", "chinese")]));
    let query = Query::parse(query.as_bytes(), index.definition(), &options).unwrap();
    index.snapshot().0.search(&query, &BY_SCORE).unwrap().total == 1
}

/// Each case has a text, the queries that find it, and those that do not.
fn check(definition: &str, cases: &[(&str, &[&str], &[&str])]) {
    let options = QueryOptions { dialect: Dialect::Second, ..QueryOptions::default() };
    for (text, found, missed) in cases {
        for query in found.iter().chain(*missed) {
            assert_eq!(finds_with(definition, text, query, options), found.contains(query), "{query:?} in {text:?}");
        }
    }
}

#[test]
fn punctuation_spaces_and_symbols_separate_words() {
    check(
        "SCHEMA t TEXT",
        &[
            (
                "\u{feff}offer ‘new’ 9\u{202f}kg–box",
                &["offer", "new", "kg", "\"9 kg box\"", "“offer”", "— box"],
                &["kgbox"],
            ),
            ("d’accord", &["accord", "d'accord", "d’accord", "d’acc*", "%d’acord%", "\"d’accord\""], &["l’accord"]),
            (
                "tea☕️time 5€ Acme™ Pro",
                &["tea", "time", "☕", "5", "€", "acme", "\"acme pro\"", "\"tea☕ time\""],
                &["🍵"],
            ),
            ("🇩🇪🇫🇷 👩\u{200d}🚀", &["🇫🇷", "👩\u{200d}🚀"], &["🇪🇫", "🚀"]),
            ("hy\u{ad}phen \u{200f}right zero\u{200b}width", &["hyphen", "right", "width"], &["phen"]),
            ("red green", &["green\u{3000}red", "-blue\u{a0}red"], &["red\u{a0}-green"]),
            ("Redis数据库、東京タワー", &["redis", "東京タワー", "Redis数*"], &["数据"]),
            ("café\\-bar a\\—z", &["café\\-bar", "z"], &["café", "bar"]),
        ],
    );
}

#[test]
fn words_and_tags_match_in_each_form() {
    check(
        "SCHEMA t TEXT t AS g TAG t AS c TAG CASESENSITIVE",
        &[
            (
                "Cre\u{300}me",
                &["CRÈME", "crè*", "w'cr?me'", "%crme%", "@g:{crème}", "@c:{Crème}"],
                &["creme", "@c:{crème}"],
            ),
            ("Straße", &["STRASSE", "@g:{strasse}", "@g:{w'*ß?'}"], &["@c:{Strasse}"]),
            ("ΟΔΟΣ", &["οδος", "@g:{οδος}"], &[]),
            ("İzmir", &["izmir", "İZMİR", "@g:{izmir}"], &[]),
            ("ＡＢ１ ﬁle ｶﾞｽ", &["ab1", "file", "ガス"], &[]),
            ("\u{feff}a\u{a0}b\u{a0}, c", &["@g:{a b}", "@g:{a\u{a0}b\u{a0}}", "@c:{a\u{a0}b}"], &["@g:{a}"]),
        ],
    );
    check("STOPWORDS 2 daß fu\u{308}r SCHEMA t TEXT", &[("one dass für two", &["\"one two\"", "one DASS"], &["für"])]);
}

#[test]
fn wildcards_and_stop_words_are_split_as_texts_are() {
    check(
        "STOPWORDS 1 qu’il SCHEMA t TEXT",
        &[
            ("O’Brien", &["w'O’Bri*'", "w'o’b?ien'", "qu’il brien"], &["w'D’Bri*'", "qu’elle brien", "w'*’*'"]),
            ("2024年5月 25°C", &["w'2024年*'", "w'25°?'"], &["w'2025年*'"]),
        ],
    );
}

#[test]
fn chinese_words_are_found_inside_longer_ones() {
    check(
        CHINESE,
        &[
            ("广州市天河区", &["广州", "廣州", "天河", "\"广州\"", "州", "广州市天河", "广州*"], &["州广", "深圳"]),
            ("中国的外国银行", &["\"外国银行\"", "\"国的外国\""], &["\"中国银行\""]),
            ("ノートパソコン", &["パソコン", "パソコン*", "パソ*"], &["パンダ*"]),
            ("買い物", &["w'買い*'", "w'買い物'", "w'*い物'"], &["w'飲み*'"]),
            ("研究生命的起源", &["生命", "研究", "生命起源", "\"生命的起源\""], &["\"起源生命\""]),
            ("臺灣的電腦ＡＰＰ", &["台湾", "电脑", "電腦", "app", "w'電?'"], &["电话"]),
        ],
    );
    check("LANGUAGE_FIELD l SCHEMA t TEXT", &[("電腦軟體", &["電腦", "电脑"], &["电话"])]);
}

#[test]
fn each_piece_of_a_chinese_text_finds_it() {
    let letters: Vec<char> = "中华人民共和国大学生活动物园长江市場圖書館的".chars().collect();
    for mut random in Random::all(40) {
        let text: Vec<char> = (0..12).map(|_| letters[random.below(letters.len())]).collect();
        let start = random.below(text.len());
        let piece: String = text[start..].iter().take(1 + random.below(5)).collect();
        check(CHINESE, &[(&String::from_iter(text), &[&piece, &format!("\"{piece}\"")], &[])]);
    }
}

#[test]
fn random_texts_find_themselves_and_keep_their_bytes_in_a_highlight() {
    let pieces: Vec<&str> = "x|Y|é|e\u{301}|\u{307}|İ|ß|ﬃ|한|\u{1112}\u{1161}|數|据|か\u{3099}|น้ำ|\u{200d}|\u{feff}|’|…|\u{3000}|™|🇩|😀|½|ﷺ| "
        .split('|')
        .collect();
    for mut random in Random::all(300) {
        let text: String = (0..8).map(|_| pieces[random.below(pieces.len())]).chain([" z"]).collect();
        let (once, mut buffer) = (fold(text.as_bytes(), &mut Vec::new()).to_vec(), Vec::new());
        assert_eq!(fold(&once, &mut buffer), once, "{text:?}");
        for definition in ["SCHEMA t TEXT", CHINESE] {
            check(definition, &[(&text, &[&text, &format!("\"{text}\"")], &[])]);
            assert_eq!(marked(definition, &text, &text, None).replace(['[', ']'], ""), text);
        }
    }
}

fn marked(definition: &str, text: &str, query: &str, summary: Option<Summary<'_>>) -> String {
    let index = new_index(definition, 1);
    let (query, definition) = (parse(&index, query).unwrap(), index.definition());
    let marker = Marker::new(&query, definition.language, TextSettings::default());
    String::from_utf8(marker.mark(&definition.fields[0], text.as_bytes(), [b"[", b"]"], summary, &|| false).unwrap())
        .unwrap()
}

#[test]
fn a_highlight_marks_the_stored_characters() {
    assert_eq!(marked("SCHEMA t TEXT", "«Cafe\u{301}»—Maß🍺", "café mass", None), "«[Cafe\u{301}]»—[Maß]🍺");
    assert_eq!(marked(CHINESE, "廣州市的圖書館", "广州 图书馆", None), "[廣州]市的[圖書館]");
    let summary = Summary { fragment_count: 1, context_words: 2, separator: b"~" };
    assert_eq!(marked("SCHEMA t TEXT", "a…b…c…d…e", "c", Some(summary)), "b…[c]…d~");
}

#[test]
fn synonyms_keep_their_spelling_and_match_in_each_form() {
    let mut synonyms = Synonyms::default();
    for (group, word) in
        [("1", "Straße"), ("1", "road"), ("2", "strasse"), ("2", "l’alle\u{301}e"), ("3", "電腦"), ("3", "pc")]
    {
        synonyms.add(group.as_bytes(), word.as_bytes());
    }
    assert_eq!(synonyms.words().len(), 6);
    let options = QueryOptions { synonyms: Some(&synonyms), ..QueryOptions::default() };
    for (text, query) in
        [("road", "STRASSE"), ("l'allée", "straße"), ("Straße", "l’allée"), ("strasse", "road"), ("電腦", "pc")]
    {
        assert!(finds_with("SCHEMA t TEXT", text, query, options), "{query}");
    }
    let chinese = QueryOptions { language: Language::parse(b"chinese"), ..options };
    assert!(finds_with(CHINESE, "pc", "电脑", chinese) && finds_with(CHINESE, "新电脑", "pc", chinese));
}

#[test]
fn suggestions_with_the_same_folded_form_stay_apart() {
    let (mut all, texts) =
        (Suggestions::default(), ["Maße", "Masse", "Mase", "Mast", "Élan", "E\u{301}lan", "\u{feff}"]);
    texts.iter().for_each(|text| all.insert(Suggestion { text: text.as_bytes(), score: 1.0, payload: b"" }));
    let count = |all: &Suggestions, prefix: &str| {
        all.complete(Completion { prefix: prefix.as_bytes(), is_fuzzy: false, count: 9 }, &|| false).unwrap().len()
    };
    assert_eq!((all.len(), count(&all, "MASS"), count(&all, "él"), count(&all, "e\u{301}")), (7, 2, 2, 2));
    let mut order = Vec::new();
    all.for_each_by_letters(|it| order.push(String::from_utf8(it.text.to_vec()).unwrap()));
    assert_eq!(order, [5, 2, 1, 3, 0, 4, 6].map(|at| texts[at]));
    assert!(all.remove("Maße".as_bytes()) && all.remove("\u{feff}".as_bytes()) && count(&all, "maß") == 1);
}

#[test]
fn expressions_work_on_characters() {
    for (text, expected) in [
        ("upper(@s)", "ÉTÉ"),
        ("lower('ΟΔΟΣ É')", "οδος é"),
        ("substr(@s, 0, 1)", "é"),
        ("substr(@s, -2, strlen(@s))", "té"),
        ("strlen(@s) + contains(@s, 'é') + startswith(@s, 'ét') + (@s == 'été')", "7"),
        ("split('甲，乙 ，', '，') == split('甲,乙')", "1"),
        ("to_number(' 9007199254740993\r\n') + 2", "9007199254740995"),
        ("floor(abs(-9007199254740993))", "9007199254740993"),
    ] {
        let (expression, values) =
            (Expression::parse(text.as_bytes()).unwrap(), [Some(Scalar::Text("e\u{301}té".as_bytes().into()))]);
        assert_eq!(String::from_utf8_lossy(&expression.evaluate(&values).unwrap().to_text()), expected, "{text}");
    }
}

#[test]
fn spaces_around_a_number_or_a_place_do_not_count() {
    check(
        "SCHEMA t NUMERIC INDEXMISSING",
        &[
            ("\u{feff}\t7.5\u{a0}\r\n", &["@t:[7.5 7.5]"], &["ismissing(@t)"]),
            ("", &["ismissing(@t)"], &["@t:[-inf inf]"]),
            (" \n", &["ismissing(@t)"], &["@t==0"]),
        ],
    );
    let near: &[&str] = &["@t:[2.3 48.8 1 m]"];
    check("SCHEMA t GEO", &[(" 2.3 ,\t48.8\n", near, &[]), ("2.3  48.8", near, &[]), (" ", &["*"], near)]);
    let index = new_index("SCHEMA t NUMERIC", 1);
    assert!(Row::default().read_hash(index.definition(), |_| Some("1 2")).is_err());
}

#[test]
fn integers_of_64_bits_match_and_sort_exactly() {
    for mut random in Random::all(12) {
        let base = [1 << 53, -(1 << 62), i128::from(i64::MAX) - 20, i128::from(u64::MAX) - 39][random.below(4)];
        let mut values: Vec<i128> = (0..40).map(|offset| base + offset).collect();
        let [hashes, documents] =
            ["SCHEMA n NUMERIC", "ON JSON SCHEMA $.n AS n NUMERIC $.p GEO"].map(|it| new_index(it, 1));
        while !values.is_empty() {
            let (text, mut json) = (values.swap_remove(random.below(values.len())).to_string(), Row::default());
            assert_eq!(Number::parse(text.as_bytes()).unwrap().to_string(), text);
            let parsed = Parsed::new(format!(r#"{{"n":{text},"p":""}}"#).as_bytes(), &Limits::CLIENT).unwrap();
            json.read_json(documents.definition(), parsed.value()).unwrap();
            for (index, row) in [(&hashes, row(&hashes, &[("n", &text)])), (&documents, json)] {
                let _ = (index.put(0, text.as_bytes(), &row), index.snapshot());
                while index.work() {}
            }
        }
        let (low, high) = (base + random.below(20) as i128, base + 20 + random.below(20) as i128);
        let options = SearchOptions { order: Order::Field { field: 0, is_descending: false }, count: 40, ..BY_SCORE };
        for index in [&hashes, &documents] {
            for (text, expected) in
                [(format!("@n:[({low} {high}]"), low + 1..=high), (format!("@n=={low}.0"), low..=low)]
            {
                let snapshot = index.snapshot().0;
                let hits = snapshot.search(&parse(index, &text).unwrap(), &options).unwrap().hits;
                let keys = hits.iter().map(|hit| str::from_utf8(hit.key).unwrap().parse::<i128>().unwrap());
                assert_eq!(Vec::from_iter(keys), Vec::from_iter(expected), "{text}");
            }
        }
    }
}
