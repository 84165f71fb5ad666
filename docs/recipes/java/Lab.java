import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;

/** Injects faults into {@code holdfast lab run}, or changes its clock. Copy this file into your project. */
final class Lab {
    private Lab() {}

    /** Does what {@code holdfast lab do} does, for instance {@code act("advance 1h")}. Returns what has happened. */
    static String act(String words) throws IOException, InterruptedException {
        var url = URI.create(System.getenv("HOLDFAST_LAB") + "/do");
        var request = HttpRequest.newBuilder(url).POST(HttpRequest.BodyPublishers.ofString(words)).build();
        var response = HttpClient.newHttpClient().send(request, BodyHandlers.ofString());
        // The body has one field, whose value is a text: {"done":"..."}.
        String text = response.body().replaceFirst("^\\{\"\\w+\":\"", "").replaceFirst("\"\\}\\s*$", "");
        if (response.statusCode() != 200) throw new IllegalArgumentException(text);
        return text;
    }
}
