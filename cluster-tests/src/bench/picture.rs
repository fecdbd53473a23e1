//! Draws the figures of `--growth` as one SVG picture, with a small chart for each series. The
//! picture has its own background and needs no font or script from elsewhere.

use super::figure::RoundSpread;
use super::growth::{Measure, PointFigures, Scale, Series};
use super::progress::grouped;
use super::report::Unit;

const COLUMNS: usize = 4;
const MARGIN: f64 = 16.0;
const HEAD_HEIGHT: f64 = 92.0;
const CHART_WIDTH: f64 = 236.0;
const CHART_HEIGHT: f64 = 196.0;
/// The edges of the plot within a chart.
const LEFT: f64 = 46.0;
const RIGHT: f64 = 224.0;
const TOP: f64 = 48.0;
const BOTTOM: f64 = 148.0;
const STYLE: &str = "text{font:11px sans-serif;fill:#57606a}.page{fill:#fff}.title,.value{fill:#1f2328}\
    .title{font-weight:bold;font-size:12px}.middle{text-anchor:middle}.end{text-anchor:end}.grid{stroke:#d8dee4}\
    .value{paint-order:stroke;stroke:#fff;stroke-width:3px}\
    .ours{stroke:#0969da;fill:#0969da}.sockets{stroke:#bc4c00;fill:#bc4c00}\
    polyline.ours,polyline.sockets{fill:none;stroke-width:1.5}polyline.sockets{stroke-dasharray:4 3}\
    @media(prefers-color-scheme:dark){.page{fill:#0d1117}text{fill:#9da7b3}.title,.value{fill:#e6edf3}\
    .value{stroke:#0d1117}.grid{stroke:#30363d}.ours{stroke:#58a6ff;fill:#58a6ff}.sockets{stroke:#f0883e;fill:#f0883e}}";

/// The picture. `caution` says why its figures must not be quoted.
#[must_use]
pub fn draw(all: &[Series], base: Scale, rounds: usize, caution: Option<&str>) -> String {
    let width = 2.0 * MARGIN + real(COLUMNS) * CHART_WIDTH;
    let height = HEAD_HEIGHT + real(all.len().div_ceil(COLUMNS)) * CHART_HEIGHT;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} {height}\" role=\"img\">\n\
         <title>How Curfew grows</title>\n<style>{STYLE}</style>\n\
         <rect class=\"page\" width=\"{width}\" height=\"{height}\" rx=\"6\"/>\n"
    );
    svg += &head(base, rounds, caution);
    for (nth, series) in all.iter().enumerate() {
        let x = MARGIN + real(nth % COLUMNS) * CHART_WIDTH;
        let y = HEAD_HEIGHT + real(nth / COLUMNS) * CHART_HEIGHT;
        let chart = Chart::new(series).draw();
        svg += &format!("<g transform=\"translate({x} {y})\">\n{chart}</g>\n");
    }
    svg + "</svg>\n"
}

fn head(base: Scale, rounds: usize, caution: Option<&str>) -> String {
    let method = format!(
        "One size changes in each chart. The others stay at {} sessions, {} nodes and, in P5, {} verifiers. Rounds: {rounds}.",
        grouped(base.sessions),
        base.nodes,
        grouped(base.verifiers)
    );
    let legend = |class, x: f64, name| {
        format!(
            "<polyline class=\"{class}\" points=\"{x},76 {},76\"/>\n",
            x + 24.0
        ) + &text("", x + 30.0, 80.0, name)
    };
    [
        text("title", MARGIN, 26.0, "How Curfew grows with sessions, nodes and verifiers"),
        text("", MARGIN, 44.0, &method),
        text("", MARGIN, 60.0, "A dot is the median; its bar reaches from the lowest to the highest round. *: a stream was lost, or a verifier was stale."),
        legend("ours", MARGIN, "Curfew"),
        legend("sockets", MARGIN + 90.0, "as many bare sockets"),
        caution.map_or_else(String::new, |it| text("value", MARGIN + 270.0, 80.0, it)),
    ]
    .concat()
}

/// One series. Its points have equal distances, and its values begin at zero.
struct Chart<'a> {
    series: &'a Series,
    /// The value at the upper edge.
    top: f64,
}

impl<'a> Chart<'a> {
    fn new(series: &'a Series) -> Self {
        let figures = series.points.iter().filter_map(|it| it.1.as_ref().ok());
        let spreads = figures.flat_map(|it| it.sockets.iter().chain([&it.ours]));
        let top = round_up(spreads.map(|it| it.max).fold(0.0, f64::max));
        Self { series, top }
    }

    fn draw(&self) -> String {
        let Measure {
            row, what, unit, ..
        } = self.series.measure;
        [
            text("title", 0.0, 14.0, &format!("{row:?} {what}")),
            text("", 0.0, 28.0, caption(unit)),
            self.axes(),
            self.curve("sockets", |it| it.sockets.as_ref()),
            self.curve("ours", |it| Some(&it.ours)),
            self.values(),
        ]
        .concat()
    }

    fn axes(&self) -> String {
        let mut svg = String::new();
        for value in [0.0, self.top / 2.0, self.top] {
            let y = self.y(value);
            svg += &format!("<path class=\"grid\" d=\"M{LEFT} {y:.1}H{RIGHT}\"/>\n");
            let label = self.series.measure.unit.number(value);
            let label = if value > 0.0 { &label } else { "0" };
            svg += &text("end", LEFT - 4.0, y + 4.0, label.trim_end_matches(".00"));
        }
        let axis = self.series.axis;
        for (nth, (scale, _)) in self.series.points.iter().enumerate() {
            svg += &text(
                "middle",
                self.x(nth),
                BOTTOM + 15.0,
                &grouped(axis.value_at(*scale)),
            );
        }
        svg + &text(
            "middle",
            f64::midpoint(LEFT, RIGHT),
            BOTTOM + 29.0,
            axis.name(),
        )
    }

    fn curve(&self, class: &str, side: fn(&PointFigures) -> Option<&RoundSpread>) -> String {
        let (mut svg, mut line) = (String::new(), Vec::new());
        for (nth, (_, figures)) in self.series.points.iter().enumerate() {
            let Some(spread) = figures.as_ref().ok().and_then(side) else {
                continue;
            };
            let x = self.x(nth);
            let [y, low, high] = [spread.median, spread.min, spread.max].map(|it| self.y(it));
            line.push(format!("{x:.1},{y:.1}"));
            svg += &format!(
                "<path class=\"{class}\" d=\"M{x:.1} {low:.1}V{high:.1}m-3 0h6M{:.1} {low:.1}h6\"/>\
                 <circle class=\"{class}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2.5\"/>\n",
                x - 3.0
            );
        }
        if line.len() > 1 {
            svg += &format!(
                "<polyline class=\"{class}\" points=\"{}\"/>\n",
                line.join(" ")
            );
        }
        svg
    }

    /// Curfew's medians, above the bars.
    fn values(&self) -> String {
        let label = |(nth, (_, figures)): (usize, &(Scale, Result<PointFigures, _>))| {
            let Ok(it) = figures else {
                return text("middle", self.x(nth), BOTTOM - 6.0, "no figure");
            };
            let mark = if it.lapses.is_some_and(|it| it.any()) {
                "*"
            } else {
                ""
            };
            let value = self.series.measure.unit.number(it.ours.median) + mark;
            text(
                "value middle",
                self.x(nth),
                self.y(it.ours.max) - 6.0,
                &value,
            )
        };
        self.series.points.iter().enumerate().map(label).collect()
    }

    fn x(&self, nth: usize) -> f64 {
        LEFT + (RIGHT - LEFT) * (real(nth) + 0.5) / real(self.series.points.len())
    }

    fn y(&self, value: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * value / self.top
    }
}

fn caption(unit: Unit) -> &'static str {
    match unit {
        Unit::PerSecond => "per second; more is better",
        Unit::Milliseconds => "milliseconds; less is better",
        Unit::Microseconds => "microseconds; less is better",
        Unit::Bytes => "bytes; less is better",
        Unit::PerRequest | Unit::Count => "",
    }
}

/// The next round number whose half is round too.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 1.0;
    }
    let power = 10_f64.powf(value.log10().floor());
    let mut steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0]
        .into_iter()
        .map(|it| it * power);
    steps.find(|it| *it >= value).unwrap_or(10.0 * power)
}

fn text(class: &str, x: f64, y: f64, words: &str) -> String {
    let words = words
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{words}</text>\n")
}

#[expect(clippy::cast_precision_loss, reason = "a few charts and points")]
fn real(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::super::growth::tests::{plan, series};
    use super::*;

    #[test]
    fn bar_reaches_from_lowest_to_highest_round() {
        // The upper edge is 100 ms, and the plot is 100 pixels high.
        let svg = Chart::new(&series()).draw();
        assert!(
            svg.contains("class=\"ours\" d=\"M75.7 133.0V118.0"),
            "{svg}"
        );
        assert!(
            svg.contains("class=\"ours\" points=\"75.7,128.0 194.3,108.0\""),
            "{svg}"
        );
        assert!(
            svg.contains("class=\"sockets\" points=\"75.7,138.0 194.3,138.0\""),
            "{svg}"
        );
    }

    #[test]
    fn failures_and_cautions_are_in_the_picture() {
        let svg = draw(&[series()], plan().base, 3, Some("NOT TO BE QUOTED"));
        for words in [
            ">no figure<",
            ">40*<",
            ">20<",
            "QUOTED",
            "p99 &lt;&amp;&gt;",
        ] {
            assert!(svg.contains(words), "{words}: {svg}");
        }
    }

    #[test]
    fn fifth_chart_begins_a_new_line() {
        let svg = draw(&vec![series(); 5], plan().base, 3, None);
        assert!(
            svg.contains("translate(16 288)") && svg.contains("height=\"484\""),
            "{svg}"
        );
    }

    #[test]
    fn upper_edge_is_a_round_number() {
        assert_eq!(
            [0.0, 1.0, 4.1, 81.0, 25_300.0].map(round_up),
            [1.0, 1.0, 6.0, 100.0, 30_000.0]
        );
    }
}
