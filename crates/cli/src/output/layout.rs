//! Terminal layout: wrapping, columns and colours.
//!
//! Colours are always emitted; `render` strips them where needed.

use clap::builder::styling::{AnsiColor, Effects, Style};
use textwrap::{Options, WordSplitter};
use unicode_width::UnicodeWidthStr;

/// Width when standard output is not a terminal.
const DEFAULT_WIDTH: usize = 80;
/// Longer lines are hard to read, however wide a terminal is.
const MAX_WIDTH: usize = 100;

/// The output width in columns.
pub(crate) fn width() -> usize {
    let size = rustix::termios::tcgetwinsize(rustix::stdio::stdout());
    match size {
        Ok(size) if size.ws_col > 0 => usize::from(size.ws_col).min(MAX_WIDTH),
        Ok(_) | Err(_) => DEFAULT_WIDTH,
    }
}

/// Truncates text to the terminal's height, if there is one, and counts the omitted lines.
pub(crate) fn on_screen(text: &str) -> String {
    match rustix::termios::tcgetwinsize(rustix::stdio::stdout()) {
        Ok(size) if size.ws_row > 0 && size.ws_col > 0 => {
            cut(text, size.ws_row.into(), size.ws_col.into())
        }
        Ok(_) | Err(_) => text.to_owned(),
    }
}

fn cut(text: &str, rows: usize, columns: usize) -> String {
    let height = |line: &&str| line.width().max(1).div_ceil(columns);
    let lines: Vec<&str> = text.lines().collect();
    // The cursor needs a row below the text.
    if lines.iter().map(height).sum::<usize>() < rows {
        return text.to_owned();
    }
    // One row for the cursor, and one for the count of omitted lines.
    let mut used = 2;
    let fits = |line: &&&str| {
        used += height(line);
        used <= rows
    };
    let shown: Vec<&str> = lines.iter().take_while(fits).copied().collect();
    let rest = lines.len() - shown.len();
    format!("{}\n… {rest} more lines", shown.join("\n"))
}

/// Wraps `text` to `width` with a hanging indent, after `head` on the first line.
///
/// Lines break only at spaces, so that a URL or an option can be copied in one piece.
pub(crate) fn hang(head: &str, indent: usize, text: &str, width: usize) -> String {
    let room = width.saturating_sub(indent).max(20);
    let options = Options::new(room)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);

    let lines = textwrap::wrap(text, options);
    head.to_owned() + &lines.join(&format!("\n{:indent$}", ""))
}

/// Aligns rows into columns. With `numbers`, all but the first are right-aligned.
pub(crate) fn columns(rows: &[Vec<String>], numbers: bool) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.width()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..count).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate();
        let cells = cells.map(|(column, (cell, &width))| {
            let space = " ".repeat(width - cell.width());
            if numbers && column > 0 {
                space + cell
            } else {
                cell.clone() + &space
            }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The text in bold.
pub(crate) fn bold(text: &str) -> String {
    paint(text, Style::new().effects(Effects::BOLD))
}

/// The text in a colour, and bold.
pub(crate) fn coloured(text: &str, colour: AnsiColor) -> String {
    let style = Style::new().fg_color(Some(colour.into()));
    paint(text, style.effects(Effects::BOLD))
}

fn paint(text: &str, style: Style) -> String {
    format!("{style}{text}{style:#}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_lines_get_a_hanging_indent() {
        let text = "one two three four five six seven";
        assert_eq!(
            hang("ok    ", 6, text, 26),
            "ok    one two three four\n      five six seven"
        );
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let text = "支払いロック 在庫ロック lock";
        assert_eq!(hang("", 0, text, 20), "支払いロック\n在庫ロック lock");
    }

    #[test]
    fn words_are_never_broken() {
        for word in [
            "--no-old-clients",
            "rediss://cache-1.example.com:6380/0?replicas=2",
            "とても長い名前のロックです",
        ] {
            let wrapped = hang("", 0, &format!("try it with {word} again"), 20);
            assert_eq!(wrapped, format!("try it with\n{word}\nagain"));
        }
    }

    #[test]
    fn lines_beyond_the_terminal_height_are_cut_and_counted() {
        assert_eq!(cut("1\n2\n3", 4, 80), "1\n2\n3");
        assert_eq!(cut("1\n2\n3", 3, 80), "1\n… 2 more lines");
        assert_eq!(cut("1\nwide\n3", 4, 2), "1\n… 2 more lines");
        assert_eq!(cut("1\nwide\n3", 5, 2), "1\nwide\n3");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["", "p50"], ["all", "1.20ms"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(columns(&rows, true), "        p50\nall  1.20ms");
        assert_eq!(columns(&rows, false), "     p50\nall  1.20ms");
        let rows = [["ロック", "1"], ["lock", "2"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(columns(&rows, false), "ロック  1\nlock    2");
    }
}
