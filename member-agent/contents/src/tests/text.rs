//! Untidy text files: what is found in them, what is marked as doubtful, and the line of Python that loads them.

use fluvial_base::contents::Table;
use fluvial_base::contents::loading::python_line;
use serde_json::json;

use super::{Folder, found_in, gzip, summary};

/// The summary of a table, followed by `?` if its columns are uncertain.
fn verdict(table: &Table) -> String {
    summary(table) + if table.columns_uncertain { " ?" } else { "" }
}

/// Describes a dataset of one file. Returns its table, and the line of Python that loads it.
fn read(name: &str, bytes: impl AsRef<[u8]>) -> (Table, String) {
    let contents = Folder::new(&[(name, bytes)]).describe();
    assert_eq!(contents.tables.len(), 1, "{contents:?}");
    (contents.tables[0].clone(), python_line("n", "d", Some(&contents)))
}

// The header is the row of names above the rows of steady width and types. Commas, semicolons, tabs, bars and byte 1
// separate fields, as do `^`, `~`, colons and spaces below a first line of names.
#[test]
fn the_header_is_found_below_titles_and_with_any_delimiter() {
    const TABLE: &str = "id,name,email\n1,Ann,ann@example.org\n2,Bob,bob@example.org\n";
    const FOUND: &str = "2: id int64, name string, email string";
    for title in [
        "Customers, March 2026\n",
        "Account holder,Some Name\n\n",
        "Customer report,,\nExported:,2026-03-01,\n,,\n",
        ",Customer report,\n",
        "Customer,,Contact\n",
    ] {
        let text = format!("{title}{TABLE}");
        for form in [text.replace(',', ";"), text.replace('\n', "\r\n"), text.replace('\n', "\r"), text] {
            let (table, python) = read("t.csv", &form);
            assert_eq!(verdict(&table), FOUND, "{form}");
            assert!(python.contains(&format!("skiprows={}", title.lines().count())), "{python}");
        }
    }
    for delimiter in ["^", "~", "\u{1}"] {
        assert_eq!(verdict(&read("t.csv", TABLE.replace(',', delimiter)).0), FOUND);
    }
    for delimiter in [" ", ":"] {
        assert_eq!(verdict(&read("t.csv", TABLE.replace(',', delimiter)).0), format!("~{FOUND} ?"));
    }
    let (table, python) = read("t.csv", format!("{TABLE}{}", ",,\n".repeat(30)));
    assert_eq!(verdict(&table), format!("~{FOUND}"));
    assert!(table.note.contains("empty rows are not counted"), "{}", table.note);
    assert!(python.ends_with(".dropna(how=\"all\")"), "{python}");
}

// A doubtful header makes the columns uncertain, and the count an estimate. Lines that do not fit the table, such as a
// footer, make it an estimate too.
#[test]
fn a_doubtful_header_or_count_is_marked() {
    for (text, expected) in [
        ("Report, March\nname;amount\nAnn;1,5\nBob;2,5\n", "2: name string, amount string"),
        ("created at\n2026-01-02 08:00:00\n", "1: created at timestamp"),
        ("land,2026-01,2026-02\nFR,1,2\n", "1: land string, 2026-01 int64, 2026-02 int64"),
        ("sample,400,410\na,0.1,0.2\nb,0.3,0.4\n", "~2: sample string, 400 double, 410 double ?"),
        ("Account holder,secret\n\nname,age\nZoe,3\nAl,4\n", "~2: name string, age int64 ?"),
        ("name,age\nZoe,3\nAl,4,x\nBo,5\n", "~3: name string, age int64 ?"),
        ("name,age\nZoe,3\nAl,4\nEnd of list\n", "~3: name string, age int64"),
        ("id,age\n1,3\n2,4\nTotal,7\n", "~3: id string, age int64"),
        ("id,mass\n,kg\n1,3\n", "~2: id int64, mass string ?"),
        // Each of these first rows may be a title above a table without a header.
        ("Staff,March\nr1,Zoe,3\nr2,Al,4\n", "~2: column0 string, Staff string, March int64 ?"),
        ("Staff, March\nZoe,3\nAl,4\n", "~2: Staff string, March int64 ?"),
        ("Staff,March\n\nZoe,3\nAl,4\n", "~2: Staff string, March int64 ?"),
        // Python's `csv` module writes these line ends on Windows.
        ("name,age\r\r\nZoe,3\r\r\nAl,4\r\r\n", "2: name string, age int64"),
        // None of these rows may become the header.
        ("name,note\nsecret,Some text,more", "~2: column0 string, column1 string ?"),
        ("secret,3,4\nb,2.5,1.5\n", "~2: column0 string, column1 double, column2 double ?"),
        ("name,age\nsecret,unknown\nAl,4\n", "~2: name string, age string ?"),
        ("Ann,3\nsecret,unknown\nAl,4\n", "~3: column0 string, column1 string ?"),
        (",secret,5\n1,Bob,6\n", "~2: column0 int64, column1 string, column2 int64 ?"),
    ] {
        assert_eq!(verdict(&read("t.csv", text).0), expected, "{text}");
    }
}

// Promise: catalog/no-values
#[test]
fn the_way_a_first_row_is_written_tells_names_from_values() {
    for (text, expected) in [
        (
            "Al Ray,HIV positive,pending\nBo Li,negative,2026-01-03\n",
            "~2: column0 string, column1 string, column2 string ?",
        ),
        ("Al Ray,Unknown\nBo Li,31\n", "~2: column0 string, column1 string ?"),
        ("Al Ray,abroad\nBo Li,31\n", "~2: column0 string, column1 string ?"),
        ("Al Ray,no email\nBo Li,b@example.org\n", "~2: column0 string, column1 string ?"),
        (
            "Al Ray,HIV positive,refused to say\nBo Li,negative,31\n",
            "~2: column0 string, column1 string, column2 string ?",
        ),
        ("Name,age\nBo Li,31\n", "1: Name string, age int64"),
        ("First Name,Last Name,City\nBo,Li,Oslo\n", "1: First Name string, Last Name string, City string"),
        ("Name,Vorname,Ort\nLi,Bo,Bern\n", "1: Name string, Vorname string, Ort string"),
        ("Ann,Kansas City,email\nBob,Oslo,phone\n", "~2: column0 string, column1 string, column2 string ?"),
        ("Full Name,Age\nBo Li,31\n", "1: Full Name string, Age int64"),
        ("region,pending\nNorth,31\n", "1: region string, pending int64"),
        ("first_name,city\nAnn,Paris\nBob,Rome\n", "2: first_name string, city string"),
        ("path,label\nimages/1.jpg,cat\nimages/2.jpg,dog\n", "2: path string, label string"),
        ("yes,good\nFine film,good\nToo long,bad\n", "~3: column0 string, column1 string ?"),
    ] {
        assert_eq!(verdict(&read("t.csv", text).0), expected, "{text}");
    }
}

#[test]
fn lines_that_may_not_be_rows_or_columns_are_marked() {
    for (text, expected) in [
        // pandas writes a row of nulls in these two ways. A blank line is no row.
        ("x,y\n1.0,1.0\n,\n3.0,2.0\n", "~2: x double, y double"),
        ("age\n1.0\n\"\"\n3.0\n", "~2: age double"),
        ("x,y\n1,1\n3,2\n\n\n", "2: x int64, y int64"),
        ("a||b\n1||2\n", "~1: a int64, column1 string, b int64 ?"),
        ("# palette\ncolor,n\n#ff0000,1\n#00ff00,2\nblue,3\n", "~3: color string, n int64"),
        ("name,age\nZoe,3\nname,age\nAl,4\n", "~2: name string, age int64"),
        ("id,age\n1,3\n2,4\n\nTown,Size\nOslo,5\nBern,6\n", "~5: id string, age string ?"),
        ("name    email\n  Al Ray  al@example.org\n", "~1: name    email string ?"),
        ("\"name\" \"age\"\n0 \"Al Ray\" 3\n1 \"Bo\" 4\n", "~2: column0 int64, name string, age int64 ?"),
    ] {
        assert_eq!(verdict(&read("t.csv", text).0), expected, "{text}");
    }
}

#[test]
fn the_line_of_python_gives_the_names_that_the_catalog_has() {
    for (bytes, option) in [
        (b"'a','b'\n'1','2'\n".to_vec(), "quotechar=\"'\""),
        (b"a , \"b\"\n1, 2\n".to_vec(), "skipinitialspace=True).rename(columns=str.strip)"),
        (b"# a,b\n1,2\n".to_vec(), "removeprefix(\"# \")"),
        (gzip("a,b\n1,2\n"), "compression=\"gzip\""),
    ] {
        let (table, python) = read("t.csv", bytes);
        assert_eq!(verdict(&table), "1: a int64, b int64", "{option}");
        assert!(python.contains(option), "{python}");
    }
    assert!(read("t.csv.gz", gzip("a,b\n1,2\n")).1.ends_with("t.csv.gz\")"));
}

// Quotation marks enclose fields unless the rows are steadier without that.
#[test]
fn quotation_marks_enclose_fields_only_if_that_gives_steady_rows() {
    for (rows, count, is_unquoted) in [
        ("1\t\"Heroes\t1977\n2\tLow\t1977\n3\tBlue 12\" single\t1983\n", "3", true),
        ("1\t\"Heroes\t1977\n2\tLow\t1977\n", "2", true),
        ("1\t\"Heroes\t1977\n2\tBlue 12\"\t1983\n", "~2", true),
        ("1\t\"two\nlines, and a \"\"word\"\"\"\t1977\n2\tLow\t1977\n", "2", false),
    ] {
        let (table, python) = read("t.tsv", format!("id\ttitle\tyear\n{rows}"));
        assert_eq!(verdict(&table), format!("{count}: id int64, title string, year int64"), "{rows}");
        assert_eq!(python.contains("quoting=3"), is_unquoted, "{rows}");
    }
}

// An encoding other than UTF-8, or UTF-16 with a byte order mark, is guessed and noted.
#[test]
fn an_encoding_is_guessed_and_noted_but_a_stray_byte_changes_none() {
    for (encoding, codec, name, value) in [
        (encoding_rs::WINDOWS_1251, "windows-1251", "имя", "Александра Петрова из Москвы"),
        (encoding_rs::SHIFT_JIS, "cp932", "名前", "これは日本語のテキストです"),
    ] {
        let text = format!("id,{name}\n1,{value}\n2,{value}\n");
        let (table, python) = read("t.csv", encoding.encode(&text).0);
        assert_eq!(verdict(&table), format!("2: id int64, {name} string ?"));
        assert!(table.note.starts_with(&format!("the encoding {codec} is a guess")), "{}", table.note);
        assert!(python.contains(&format!("encoding=\"{codec}\"")), "{python}");
    }
    let (table, python) = read("t.csv", ["id,société\n1,a".as_bytes(), &b"\xff\n"[..]].concat());
    assert_eq!(verdict(&table), "1: id int64, société string");
    assert!(python.ends_with("t.csv\", encoding_errors=\"replace\")"), "{python}");
}

#[test]
fn utf_16_is_read_without_a_byte_order_mark() {
    let units = || "name,age\nZoë,3\n".encode_utf16();
    for (codec, bytes) in [
        ("utf-16-le", Vec::from_iter(units().flat_map(u16::to_le_bytes))),
        ("utf-16-be", Vec::from_iter(units().flat_map(u16::to_be_bytes))),
    ] {
        let (table, python) = read("t.csv", bytes);
        assert_eq!(verdict(&table), "1: name string, age int64");
        assert!(python.ends_with(&format!("encoding=\"{codec}\")")), "{python}");
    }
}

#[test]
fn the_line_of_python_names_the_encoding_of_json() {
    let wide = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for (name, bytes, end) in [
        ("t.jsonl", wide("\u{feff}{\"a\": null}\n"), "lines=True, encoding=\"utf-16\")"),
        ("t.json", wide("\u{feff}[{\"a\": null}]"), "t.json\", encoding=\"utf-16\")"),
        ("t.jsonl", b"{\"a\": null}\n".to_vec(), "lines=True)"),
    ] {
        let (table, python) = read(name, bytes);
        assert_eq!(verdict(&table), "1: a null");
        assert!(python.ends_with(end), "{python}");
    }
}

// A JSON column's type names its nested fields, down to 16 levels.
#[test]
fn nested_json_has_the_fields_of_all_rows_and_files() {
    let folder = Folder::new(&[
        ("a.jsonl", "{\"user\": {\"id\": 1}, \"to\": []}\n{\"user\": {\"Q1: a, b\": true}, \"to\": null}\n"),
        ("b.jsonl", "{\"user\": {\"id\": 1.5, \"email\": \"x\"}, \"to\": [{\"email\": \"x\"}, \"y\"]}\n"),
    ]);
    assert_eq!(
        verdict(&folder.describe().tables[0]),
        "3: user struct<id: double, Q1: a, b: bool, email: string>, to list<item: struct<email: string> or string>"
    );
}

// An object whose keys look like data is a `map`, and its keys are not stored. A map, a field below 16 levels, or a
// file that was read in part makes the columns uncertain.
#[test]
fn json_fields_that_are_not_named_make_the_columns_uncertain() {
    let by_name: String =
        ('a'..='z').map(|letter| format!("{{\"m\": {{\"user_{letter}\": {{\"n\": 1}}}}}}\n")).collect();
    assert_eq!(verdict(&read("t.jsonl", by_name).0), "26: m map<string, struct<n: int64>> ?");
    assert_eq!(verdict(&read("t.jsonl", r#"{"m": {"2026-01-02": 1}}"#).0), "1: m map<string, int64> ?");
    let deep = format!("{}1{}", "{\"a\": ".repeat(1000), "}".repeat(1000));
    for text in [deep, "{\"text\": \"a row of a long file\"}\n".repeat(20_000)] {
        assert!(read("t.jsonl", text).0.columns_uncertain);
    }
}

#[test]
fn a_json_array_of_objects_is_a_table() {
    let (table, python) = read("t.json", "[\n  {\"a\": 1},\n  {\"a\": NaN, \"b\": \"]\"}\n]\n");
    assert_eq!((&*table.format, &*verdict(&table)), ("json", "2: a double, b string"));
    assert_eq!(python, r#"import pandas; table = pandas.read_json("fluvial://n/d/t.json")"#);
    let long = read("t.json", json!(vec![json!({ "text": "a row of a long file" }); 20_000]).to_string()).0;
    assert!(long.columns_uncertain && long.rows_estimated && (19_000..21_000).contains(&long.rows.unwrap()));
    assert_eq!(found_in("t.json", "[{\"a\": 1}, 2]"), "its item 2 is not a JSON object");
    assert_eq!(found_in("t.json", "{\"a\": 1}\n{\"a\": 2}\n{\"a\"\n"), "its line 3 is not a JSON object");
    assert_eq!(found_in("t.json", "[1, 2]"), "");
}

#[test]
fn an_avro_file_has_the_columns_of_its_schema() {
    let user = json!({ "type": "record", "name": "user", "fields": [{ "name": "email", "type": "string" }] });
    let fields = json!([
        { "name": "day", "type": { "type": "int", "logicalType": "date" } },
        { "name": "to", "type": ["null", { "type": "array", "items": user }] },
    ]);
    let schema = json!({ "type": "record", "name": "row", "fields": fields });
    let schema = apache_avro::Schema::parse_str(&schema.to_string()).unwrap();
    let bytes = apache_avro::Writer::new(&schema, Vec::new()).unwrap().into_inner().unwrap();
    assert_eq!(found_in("t.avro", bytes), "?: day date, to list<struct<email: string>>");
    assert!(found_in("t.avro", "Obj").contains("damaged"));
}

#[test]
fn the_line_of_python_takes_any_file_name() {
    assert!(read("a\u{202e}b.csv", "a\n1\n").1.ends_with(r#"("fluvial://n/d/a\u202eb.csv")"#));
    let file = r#"fsspec.filesystem("fluvial").open("n/d/a::b.csv", compression="infer")"#;
    assert_eq!(read("a::b.csv", "a\n1\n").1, format!("import fsspec, pandas; table = pandas.read_csv({file})"));
}
