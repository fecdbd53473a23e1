//! Renders the latency distribution as an SVG chart of stacked panels with a shared logarithmic
//! time axis. The chart is readable on both light and dark backgrounds.

use super::figures::{Delays, Summary};
use svg::node::element::{Line, Rectangle, Style, Text};
use svg::{Document, Node as _};

const WIDTH: f64 = 860.0;
const LEFT: f64 = 70.0;
/// Leaves space for a percentile label at the end of the axis.
const RIGHT: f64 = 110.0;
const TITLE: f64 = 56.0;
const PANEL: f64 = 246.0;
/// Fits the panel title and one line per percentile label.
const HEAD: f64 = 68.0;
const BARS: f64 = 130.0;
const FOOT: f64 = 24.0;
/// Bars per power of ten.
const BARS_PER_DECADE: i32 = 12;
/// Latencies below this are counted in the first bar.
const SHORTEST_US: f64 = 100.0;

pub(super) struct Panel<'a> {
    pub(super) title: &'a str,
    /// The unit of the counts, such as "revocations".
    pub(super) of: &'a str,
    pub(super) delays: &'a Delays,
}

/// Draws the chart as a complete SVG document.
pub(super) fn picture(title: &str, subtitle: &str, panels: &[Panel<'_>]) -> String {
    let axis = Axis::for_all(panels);
    let height = TITLE + PANEL * f64::from(u32::try_from(panels.len()).unwrap_or(u32::MAX)) + FOOT;
    let mut svg = Document::new()
        .set("viewBox", (0, 0, WIDTH, height))
        .set("width", WIDTH)
        .set("height", height)
        .set("role", "img")
        .set("aria-label", title)
        .add(Style::new(STYLE))
        .add(rectangle("paper", [0.0, 0.0, WIDTH, height]))
        .add(text("title", LEFT, 24.0, title))
        .add(text("small", LEFT, 42.0, subtitle));
    let mut top = TITLE;
    for panel in panels {
        axis.draw(&mut svg, top, panel);
        top += PANEL;
    }
    format!("{svg}\n")
}

const STYLE: &str = "\
    .paper{fill:#fff}.bar{fill:#2563eb}.line{stroke:#9ca3af;stroke-width:1}.mark{stroke:#b91c1c;stroke-width:1.5;stroke-dasharray:4 3}\n\
    text{font:12px system-ui,sans-serif;fill:#111827}.title{font-size:16px;font-weight:600}.head{font-weight:600}.small{fill:#4b5563}.marked{fill:#b91c1c}\n\
    @media (prefers-color-scheme:dark){.paper{fill:#111827}.bar{fill:#60a5fa}.line{stroke:#6b7280}.mark{stroke:#fca5a5}\
    text{fill:#f3f4f6}.small{fill:#9ca3af}.marked{fill:#fca5a5}}";

/// A logarithmic time axis that spans a whole number of decades.
struct Axis {
    decades: i32,
}

impl Axis {
    fn for_all(panels: &[Panel<'_>]) -> Self {
        let longest_us = panels
            .iter()
            .map(|panel| panel.delays.percentile_us(100))
            .max()
            .unwrap_or(0);
        let decades = (1..9)
            .find(|decades| us_of(f64::from(*decades)) > float(longest_us))
            .unwrap_or(9);
        Self {
            decades: decades.max(2),
        }
    }

    fn x(&self, us: f64) -> f64 {
        let decades = (us.max(SHORTEST_US) / SHORTEST_US).log10();
        LEFT + (WIDTH - LEFT - RIGHT) * (decades / f64::from(self.decades)).min(1.0)
    }

    fn draw(&self, svg: &mut Document, top: f64, panel: &Panel<'_>) {
        let floor = top + HEAD + BARS;
        svg.append(text("head", LEFT, top + 14.0, panel.title));
        let bars = self.bars(panel.delays);
        let tallest = bars.iter().copied().max().unwrap_or(0).max(1);
        for (at, count) in (0_i32..).zip(&bars).filter(|(_, count)| **count > 0) {
            let edge = |at: i32| self.x(us_of(f64::from(at) / f64::from(BARS_PER_DECADE)));
            // Keep bars at least one pixel tall so that outliers stay visible.
            let height = (BARS * float(*count) / float(tallest)).max(1.0);
            let (x, width) = (edge(at) + 0.5, edge(at + 1) - edge(at) - 1.0);
            svg.append(rectangle("bar", [x, floor - height, width, height]));
        }
        self.scales(svg, floor, tallest, panel.of);
        if panel.delays.count() > 0 {
            self.marks(svg, floor, panel.delays.summary());
        }
    }

    fn bars(&self, delays: &Delays) -> Vec<u64> {
        let mut bars = vec![0; usize::try_from(self.decades * BARS_PER_DECADE).unwrap_or(1)];
        let last = bars.len() - 1;
        for bucket in delays.buckets() {
            let middle = f64::midpoint(float(bucket.from_us), float(bucket.to_us));
            let at = (middle.max(SHORTEST_US) / SHORTEST_US).log10() * f64::from(BARS_PER_DECADE);
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "not negative, and at most a few hundred"
            )]
            let at = at as usize;
            bars[at.min(last)] += bucket.count;
        }
        bars
    }

    fn scales(&self, svg: &mut Document, floor: f64, tallest: u64, of: &str) {
        let label =
            |x, y, anchor, words: &str| text("small", x, y, words).set("text-anchor", anchor);
        svg.append(line("line", [LEFT, floor, WIDTH - RIGHT, floor]));
        for decade in 0..=self.decades {
            let us = us_of(f64::from(decade));
            let (x, time) = (self.x(us), format!("{} ms", us / 1_000.0));
            svg.append(line("line", [x, floor, x, floor + 5.0]));
            svg.append(label(x, floor + 18.0, "middle", &time));
        }
        for (count, y) in [(tallest, floor - BARS), (0, floor)] {
            svg.append(label(LEFT - 6.0, y + 4.0, "end", &count.to_string()));
        }
        let upright = format!("translate(16 {}) rotate(-90)", floor - BARS / 2.0);
        svg.append(label(0.0, 0.0, "middle", of).set("transform", upright));
    }

    /// Draws the percentile markers. Each label sits to the right of its line and below the
    /// previous label, so that no line crosses a label.
    fn marks(&self, svg: &mut Document, floor: f64, summary: Summary) {
        for (row, (name, at_ms)) in (0_u8..).zip([
            ("p50", summary.p50_ms),
            ("p99", summary.p99_ms),
            ("max", summary.max_ms),
        ]) {
            let (x, y) = (
                self.x(at_ms * 1_000.0),
                floor - BARS - 36.0 + 14.0 * f64::from(row),
            );
            svg.append(line("mark", [x, y - 9.0, x, floor]));
            svg.append(text("marked", x + 4.0, y, &format!("{name} {at_ms:.2} ms")));
        }
    }
}

fn us_of(decades: f64) -> f64 {
    SHORTEST_US * 10_f64.powf(decades)
}

#[expect(clippy::cast_precision_loss, reason = "a picture needs no more")]
fn float(number: u64) -> f64 {
    number as f64
}

fn text(class: &str, x: f64, y: f64, words: &str) -> Text {
    Text::new(words).set("class", class).set("x", x).set("y", y)
}

fn line(class: &str, [x1, y1, x2, y2]: [f64; 4]) -> Line {
    let line = Line::new().set("class", class);
    line.set("x1", x1).set("y1", y1).set("x2", x2).set("y2", y2)
}

fn rectangle(class: &str, [x, y, width, height]: [f64; 4]) -> Rectangle {
    let corner = Rectangle::new().set("class", class).set("x", x).set("y", y);
    corner.set("width", width).set("height", height)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(delays: &Delays) -> String {
        let panels = [
            Panel {
                title: "a < b & \"c\"",
                of: "rounds",
                delays,
            },
            Panel {
                title: "each",
                of: "verifiers",
                delays,
            },
        ];
        picture("Title", "on <3> nodes", &panels)
    }

    #[test]
    fn chart_is_complete() {
        let delays: Delays = [0, 90, 1_500, 9_000, 9_100, 250_000].into_iter().collect();
        let svg = drawn(&delays);
        // One background, plus four bars per panel: 0.1 ms, 1.5 ms, 9 ms, and 250 ms.
        assert_eq!(svg.matches("<rect").count(), 1 + 2 * 4);
        for words in [
            "1000 ms",
            "0.1 ms",
            "p99 250.00 ms",
            "a &lt; b &amp; \"c\"",
            "on &lt;3&gt; nodes",
            "prefers-color-scheme:dark",
        ] {
            assert!(svg.contains(words), "{words} in {svg}");
        }
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
    }

    fn number(element: &str, name: &str) -> f64 {
        let value = element
            .split_once(&format!(" {name}=\""))
            .and_then(|(_, rest)| rest.split_once('"'))
            .expect("it is there")
            .0;
        value.parse().expect("a number")
    }

    #[test]
    fn labels_are_not_cut_off_or_crossed() {
        /// The approximate width of the longest label.
        const WORDS: f64 = 100.0;
        for delays in [
            [1_500, 9_000, 9_100],
            [100, 200_000, 999_000],
            [990_000, 995_000, 999_000],
        ] {
            let svg = drawn(&delays.into_iter().collect());
            let of = |start: &str| {
                svg.lines()
                    .filter(|line| line.starts_with(start))
                    .collect::<Vec<_>>()
            };
            let (lines, words) = (of("<line class=\"mark\""), of("<text class=\"marked\""));
            assert_eq!((lines.len(), words.len()), (6, 6));
            for word in words {
                let (x, y) = (number(word, "x"), number(word, "y"));
                assert!(x + WORDS <= WIDTH, "{word}");
                let through = |line: &&&str| {
                    (x..x + WORDS).contains(&number(line, "x1"))
                        && (number(line, "y1")..number(line, "y2")).contains(&(y - 4.0))
                };
                assert_eq!(lines.iter().find(through), None, "{word}");
            }
            let ticks = of("<text class=\"small\"")
                .into_iter()
                .filter(|tick| tick.contains("middle") && tick.contains(" x="));
            assert!(
                ticks
                    .map(|tick| number(tick, "x"))
                    .all(|x| x + WORDS / 2.0 <= WIDTH)
            );
        }
    }

    #[test]
    fn chart_without_delays_is_valid() {
        let svg = drawn(&Delays::default());
        assert_eq!(svg.matches("<rect").count(), 1);
        assert!(!svg.contains("p99"));
    }

    #[test]
    fn chart_fits_however_long_the_delays() {
        let delays: Delays = [u64::MAX, 1].into_iter().collect();
        let svg = drawn(&delays);
        for at in svg.split(" x=\"").skip(1).map(|rest| {
            rest.split('"')
                .next()
                .expect("a number")
                .parse::<f64>()
                .expect("a number")
        }) {
            assert!((0.0..=WIDTH).contains(&at), "{at}");
        }
    }
}
