//! The clauses of FT.HYBRID before its steps. The steps are those of FT.AGGREGATE.
//!
//! ```text
//! SEARCH query [SCORER scorer] [YIELD_SCORE_AS name]
//! VSIM @field $vector [KNN count option ... | RANGE count option ...] [FILTER [count] query ...] [YIELD_SCORE_AS name]
//! [COMBINE RRF | LINEAR count option ...]
//! ```

use cairn_search::{Definition, Field, Fusion, Hybrid, parse_number};

use super::selection::{Arguments, Selection, VectorPart, field_operand};
use crate::base::number::parse_u64;
use crate::resp::ReplyError;

const DEFAULT_K: usize = 10;
const DEFAULT_WINDOW: usize = 20;
const DEFAULT_CONSTANT: f64 = 60.0;
const DEFAULT_WEIGHTS: [f64; 2] = [0.3, 0.7];
const NAME_OPTION: &str = "YIELD_SCORE_AS";

enum Wanted {
    Nearest(usize),
    Within(f64),
}

/// The options after VSIM.
struct VsimClause<'a> {
    wanted: Wanted,
    /// In the syntax of a query.
    attributes: Vec<u8>,
    filter: Option<&'a [u8]>,
    name: Option<&'a [u8]>,
}

/// Parses the clauses after the text query. Sets the scorer and the vector part of `selection`.
pub(super) fn parse_clauses<'a>(
    arguments: &mut Arguments<'a>,
    selection: &mut Selection<'a>,
    definition: &Definition,
) -> Result<Hybrid<'a>, ReplyError> {
    let mut text_name = None;
    loop {
        match arguments.next_option().then_some(arguments.option.as_str()) {
            Some("SCORER") => selection.parse_option(arguments)?,
            Some(NAME_OPTION) => text_name = Some(arguments.take(1)?[0]),
            Some("VSIM") => break,
            _ => return Err(ReplyError::new("VSIM must follow SEARCH and its options")),
        }
    }
    let field = arguments.parse("a VECTOR field with @", |word| {
        let field = &definition.fields[definition.find_field(word.strip_prefix(b"@")?)?];
        Some((field, field.vector_options()?.metric))
    });
    let ((field, metric), vector) =
        (field?, arguments.parse("a parameter with $", |it| (it.starts_with(b"$") && is_plain(it)).then_some(it))?);
    let options = VsimClause::parse(arguments)?;
    let (fusion, window, combined_name) = parse_combination(arguments)?;
    let count = if let Wanted::Nearest(count) = options.wanted { count.min(window) } else { window };
    selection.vector_part = Some(VectorPart { text: options.query(field, vector), filter: options.filter, window });
    Ok(Hybrid { fusion, counts: [window, count], metric, names: [text_name, options.name, combined_name] })
}

/// Returns true if the word needs no escapes in a query.
fn is_plain(word: &[u8]) -> bool {
    word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_.-$".contains(byte))
}

fn positive_count(arguments: &mut Arguments<'_>) -> Result<usize, ReplyError> {
    arguments.parse("an integer above 0", |text| parse_u64(text).filter(|it| *it > 0)?.try_into().ok())
}

fn number(arguments: &mut Arguments<'_>) -> Result<f64, ReplyError> {
    arguments.parse("a number that is not negative", |text| {
        parse_number(text).filter(|it| (0.0..f64::INFINITY).contains(it))
    })
}

impl<'a> VsimClause<'a> {
    fn parse(arguments: &mut Arguments<'a>) -> Result<VsimClause<'a>, ReplyError> {
        let mut options =
            VsimClause { wanted: Wanted::Nearest(DEFAULT_K), attributes: Vec::new(), filter: None, name: None };
        loop {
            if arguments.skip_option("KNN") {
                options.parse_list(arguments.list()?, "K")?;
            } else if arguments.skip_option("RANGE") {
                options.parse_list(arguments.list()?, "RADIUS")?;
                if let Wanted::Nearest(_) = options.wanted {
                    return Err(ReplyError::new("Missing required argument RADIUS"));
                }
            } else if options.filter.is_none() && arguments.skip_option("FILTER") {
                let has_count = arguments.rest.first().is_some_and(|word| parse_u64(word).is_some());
                let list = if has_count { arguments.list()? } else { arguments.take(1)? };
                let (filter, rest) = list.split_first().ok_or(ReplyError::new("FILTER needs a query"))?;
                options.filter = Some(filter);
                options.parse_list(rest, "POLICY")?;
            } else if arguments.skip_option(NAME_OPTION) {
                options.name = Some(arguments.take(1)?[0]);
            } else {
                return Ok(options);
            }
        }
    }

    /// `main_option` is the option that only this list may have.
    fn parse_list(&mut self, list: &'a [&'a [u8]], main_option: &str) -> Result<(), ReplyError> {
        let arguments = &mut Arguments::new(list);
        while arguments.next_option() {
            match arguments.option.as_str() {
                name @ ("K" | "RADIUS" | "POLICY") if name != main_option => return Err(arguments.unknown()),
                "K" => self.wanted = Wanted::Nearest(positive_count(arguments)?),
                "RADIUS" => self.wanted = Wanted::Within(number(arguments)?),
                NAME_OPTION => self.name = Some(arguments.take(1)?[0]),
                // The parser of the query checks the other options.
                _ => {
                    let value = arguments.parse("a word or a number", |word| is_plain(word).then_some(word))?;
                    let name = if arguments.option == "POLICY" { "HYBRID_POLICY" } else { &arguments.option };
                    if !is_plain(name.as_bytes()) {
                        return Err(arguments.unknown());
                    }
                    self.attributes.extend([b"$", name.as_bytes(), b": ", value, b"; "].concat());
                }
            }
        }
        Ok(())
    }

    fn query(&self, field: &Field, vector: &[u8]) -> Vec<u8> {
        let field = field_operand(&field.name);
        let clause = match self.wanted {
            Wanted::Nearest(count) => [format!("*=>[KNN {count} ").as_bytes(), &field, b" ", vector].concat(),
            Wanted::Within(radius) => [&field, format!(":[VECTOR_RANGE {radius} ").as_bytes(), vector].concat(),
        };
        // Without a name for the distance, a range query would not compute it.
        [&clause[..], b"]=>{", &self.attributes, b"$YIELD_DISTANCE_AS: __hybrid_distance}"].concat()
    }
}

/// Returns the fusion, the window, and the name of the combined score.
fn parse_combination<'a>(arguments: &mut Arguments<'a>) -> Result<(Fusion, usize, Option<&'a [u8]>), ReplyError> {
    let (mut fusion, mut window, mut name) = (Fusion::Ranks { constant: DEFAULT_CONSTANT }, DEFAULT_WINDOW, None);
    if !arguments.skip_option("COMBINE") {
        return Ok((fusion, window, name));
    } else if arguments.skip("LINEAR") {
        fusion = Fusion::Linear { weights: DEFAULT_WEIGHTS };
    } else if !arguments.skip("RRF") {
        return Err(ReplyError::new("Bad arguments for COMBINE: expected RRF or LINEAR"));
    }
    let list = &mut Arguments::new(arguments.list()?);
    while list.next_option() {
        match (list.option.as_str(), &mut fusion) {
            ("CONSTANT", Fusion::Ranks { constant }) => *constant = number(list)?,
            ("ALPHA", Fusion::Linear { weights }) => weights[0] = number(list)?,
            ("BETA", Fusion::Linear { weights }) => weights[1] = number(list)?,
            ("WINDOW", _) => window = positive_count(list)?,
            (NAME_OPTION, _) => name = Some(list.take(1)?[0]),
            _ => return Err(list.unknown()),
        }
    }
    if arguments.skip_option(NAME_OPTION) {
        name = Some(arguments.take(1)?[0]);
    }
    Ok((fusion, window, name))
}
