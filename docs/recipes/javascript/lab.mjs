// Injects faults into `holdfast lab run`, or changes its clock. Copy this file into your project.

/** Does what `holdfast lab do` does, for instance `lab('advance 1h')`. Returns what has happened. */
export async function lab(words) {
  const response = await fetch(`${process.env.HOLDFAST_LAB}/do`, { method: 'POST', body: words });
  const { done, error } = await response.json();
  if (error) throw new Error(error);
  return done;
}
