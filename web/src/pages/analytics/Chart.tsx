/** Small SVG charts. Each SVG is stretched to fill its container, so the labels are HTML outside of it. */

import type { ReactNode } from "react"
import type { Format } from "./format"
import type { Plot } from "./chartData"

const SIZE = 100

interface FrameProps {
  label: string
  range: [low: number, high: number]
  format: Format
  ends: [string, string]
  isLow?: boolean
  children: ReactNode
}

function Frame({ label, range: [low, high], format, ends, isLow, children }: FrameProps) {
  const ticks = isLow ? [1, 0] : [1, 0.5, 0]
  return (
    <div className={`chart ${isLow ? "low" : ""}`} role="img" aria-label={label}>
      <div className="upward">
        {ticks.map((mark) => (
          <small key={mark}>{format(low + (high - low) * mark)}</small>
        ))}
      </div>
      <svg viewBox={`0 0 ${SIZE} ${SIZE}`} preserveAspectRatio="none">
        <path className="rule" d={ticks.map((mark) => `M0 ${mark * SIZE}H${SIZE}`).join("")} />
        {children}
      </svg>
      <div className="onward">
        <small>{ends[0]}</small>
        <small>{ends[1]}</small>
      </div>
    </div>
  )
}

interface ColumnChartProps extends Omit<FrameProps, "range" | "children"> {
  /** The CSS class of each stacked layer, from bottom to top. */
  tones: string[]
  columns: { title: string; values: number[] }[]
}

const COLUMNS_MIN = 12 // limits the column width when there are only a few columns

export function ColumnChart({ tones, columns, ...frame }: ColumnChartProps) {
  const high = Math.max(...columns.map(({ values }) => values.reduce((sum, value) => sum + value, 0))) || 1
  const pitch = SIZE / columns.length
  const width = Math.min(pitch, SIZE / COLUMNS_MIN) * 0.8
  return (
    <Frame {...frame} range={[0, high]}>
      {columns.map(({ title, values }, place) => {
        let y = SIZE
        return (
          <g key={place}>
            <title>{title}</title>
            <rect className="behind" x={place * pitch} width={pitch} height={SIZE} />
            {values.map((value, layer) => {
              const height = (value / high) * SIZE
              y -= height
              const x = place * pitch + (pitch - width) / 2
              return value > 0 && <rect key={layer} className={tones[layer]} {...{ x, y, width, height }} />
            })}
          </g>
        )
      })}
    </Frame>
  )
}

const DOTS_MAX = 200

/** A line chart whose series differ in dash pattern as well as in color. */
export function LineChart({ label, plot, format }: { label: string; plot: Plot; format: Format }) {
  const { lines, ends, range } = plot
  const coordinatesOf = ({ x, y }: { x: number; y: number }) =>
    `${(x * SIZE).toFixed(2)} ${(SIZE - ((y - range[0]) / (range[1] - range[0])) * SIZE).toFixed(2)}`
  return (
    <>
      <Frame {...{ label, range, format, ends }}>
        {lines.map(({ points }, place) => (
          <g key={place} className={`series-${place}`}>
            {points.length > 0 && <path className="stroke" d={`M${points.map(coordinatesOf).join("L")}`} />}
            {points.length <= DOTS_MAX &&
              points.map((point, at) => (
                <path key={at} className="dot" d={`M${coordinatesOf(point)}h0`}>
                  <title>{point.title}</title>
                </path>
              ))}
          </g>
        ))}
      </Frame>
      <ul className="keyed">
        {lines.map(({ name }, place) => (
          <li key={place} className={`series-${place}`}>
            <svg width="26" height="8" aria-hidden="true">
              <path className="stroke" d="M0 4H26" />
            </svg>
            {name}
          </li>
        ))}
      </ul>
    </>
  )
}

/** A stacked bar that shows fractions of a total. It is decorative, so show the numbers next to it. */
export const ProportionBar = ({ parts }: { parts: [tone: string, share: number][] }) => (
  <span className="strip" aria-hidden="true">
    {parts.map(
      ([tone, share]) => share > 0 && <i key={tone} className={tone} style={{ width: `${share * 100}%` }} />,
    )}
  </span>
)
