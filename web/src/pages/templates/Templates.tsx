/** `#/templates` is the gallery, `#/templates/CATALOGUE/NAME` one of them; `#/templates/NAME` that of any catalogue. */

import { useRoute } from "../../route"
import { Gallery } from "./Gallery"
import { TemplatePage } from "./TemplatePage"
import "./page.css"

export default function Templates() {
  const [, first, second] = useRoute().parts
  if (!first) return <Gallery />
  return second ? (
    <TemplatePage catalogue={first} name={second} />
  ) : (
    <TemplatePage catalogue="-" name={first} />
  )
}
