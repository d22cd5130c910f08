/**
 * Routes `#/templates` to the gallery, and `#/templates/CATALOGUE/NAME` to one template.
 *
 * `#/templates/NAME` looks for the template in all catalogues.
 */

import { useRoute } from "../../route"
import { Gallery } from "./Gallery"
import { TemplatePage } from "./TemplatePage"
import "./page.css"

export default function Templates() {
  const [, first, second] = useRoute().parts
  if (!first) return <Gallery />
  return second ? (
    <TemplatePage key={`${first}/${second}`} catalogue={first} name={second} />
  ) : (
    <TemplatePage key={first} catalogue="-" name={first} />
  )
}
